"""Small ext4 file systems on loop devices that can simulate a power failure. Needs root."""

import errno
import fcntl
import os
import struct

from .binaries import run, system
from .wait import eventually

#: `_IOR('X', 125, u32)` from linux/fs.h, and its flag that discards the journal as well.
FS_IOC_SHUTDOWN = (2 << 30) | (4 << 16) | (ord("X") << 8) | 125
NO_LOG_FLUSH = 2


class Disk:
    """An ext4 file system in a sparse file, mounted at `mount_point` until it is closed."""

    def __init__(self, mount_point, image, mebibytes):
        self.mount_point, self.image, self.mounted = mount_point, image, False
        mount_point.mkdir(parents=True, exist_ok=True)
        with open(image, "wb") as file:
            file.truncate(mebibytes << 20)
        system("mkfs.ext4", "-q", "-F", "-m", "0", image)
        self.mount()

    def mount(self):
        system("mount", "-o", "loop", self.image, self.mount_point)
        self.mounted = True

    def unmount(self):
        """Unmounts the file system as soon as no process uses it."""
        eventually(f"{self.mount_point} is unmounted", lambda: run("umount", self.mount_point)[0] == 0, 20)
        self.mounted = False

    def sync(self):
        system("sync", "-f", self.mount_point)

    def cut_power(self):
        """Stops all writes to the image, including the journal. Unsynced data is lost."""
        fd = os.open(self.mount_point, os.O_RDONLY)
        try:
            fcntl.ioctl(fd, FS_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        finally:
            os.close(fd)

    def free_bytes(self):
        stats = os.statvfs(self.mount_point)
        return stats.f_bavail * stats.f_frsize

    def fill(self, leave_bytes):
        """Allocates a file that leaves `leave_bytes` free and returns its path.

        Other processes may write to the disk at the same time.
        """
        path = self.mount_point / "filler"
        step = 64 << 20
        with open(path, "wb") as file:
            end = 0
            while step >= 4096:
                if self.free_bytes() - step < leave_bytes:
                    step //= 2
                    continue
                try:
                    os.posix_fallocate(file.fileno(), end, step)
                    end += step
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    step //= 2
        return path

    def close(self):
        if self.mounted:
            # Unmount lazily, because a failed test may have left files open. The loop device is
            # released when the last one is closed.
            run("umount", "-l", self.mount_point)
            self.mounted = False
        self.image.unlink(missing_ok=True)
