"""LD_PRELOAD libraries that inject faults, and wrapper scripts that run kv-node with them."""

import os
import sys
from pathlib import Path

from .binaries import binary, system

#: Makes all sync calls succeed without writing anything, like a disk that ignores flushes.
NO_SYNC = """
#define _GNU_SOURCE
#include <fcntl.h>
#include <stddef.h>
#include <sys/types.h>
int fsync(int fd) { (void)fd; return 0; }
int fdatasync(int fd) { (void)fd; return 0; }
int sync_file_range(int fd, off64_t from, off64_t bytes, unsigned flags) { (void)fd; (void)from; (void)bytes; (void)flags; return 0; }
int syncfs(int fd) { (void)fd; return 0; }
int msync(void *at, size_t bytes, int flags) { (void)at; (void)bytes; (void)flags; return 0; }
"""

#: Binds outgoing connections to $SOURCE_ADDRESS, so that a firewall can tell local nodes apart.
SOURCE_ADDRESS = """
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#ifndef IP_BIND_ADDRESS_NO_PORT
#define IP_BIND_ADDRESS_NO_PORT 24
#endif
int connect(int fd, const struct sockaddr *to, socklen_t bytes) {
  static int (*real)(int, const struct sockaddr *, socklen_t);
  if (!real) real = (int (*)(int, const struct sockaddr *, socklen_t))dlsym(RTLD_NEXT, "connect");
  const char *source = getenv("SOURCE_ADDRESS");
  if (source && to->sa_family == AF_INET) {
    struct sockaddr_in from;
    socklen_t length = sizeof from;
    if (getsockname(fd, (struct sockaddr *)&from, &length) == 0 && from.sin_addr.s_addr == INADDR_ANY) {
      int on = 1;
      setsockopt(fd, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &on, sizeof on);
      memset(&from, 0, sizeof from);
      from.sin_family = AF_INET;
      inet_pton(AF_INET, source, &from.sin_addr);
      bind(fd, (struct sockaddr *)&from, sizeof from);
    }
  }
  return real(fd, to, bytes);
}
"""

#: Sets the wall clock $CLOCK_AHEAD seconds ahead. $CLOCK_FILE holds a further 64-bit number of
#: seconds, which can change while the process runs.
WRONG_CLOCK = """
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static volatile long *step;
__attribute__((constructor)) static void map_step(void) {
  const char *file = getenv("CLOCK_FILE");
  if (file) step = mmap(NULL, sizeof *step, PROT_READ, MAP_SHARED, open(file, O_RDONLY | O_CLOEXEC), 0);
}
int clock_gettime(clockid_t clock, struct timespec *now) {
  int status = (int)syscall(SYS_clock_gettime, clock, now);
  const char *ahead = getenv("CLOCK_AHEAD");
  if (status == 0 && ahead && clock == CLOCK_REALTIME) now->tv_sec += atol(ahead);
  if (status == 0 && step && clock == CLOCK_REALTIME) now->tv_sec += *step;
  return status;
}
"""

#: Makes a process see 64 cores.
MANY_CORES = """
#define _GNU_SOURCE
#include <sched.h>
#include <string.h>
#include <unistd.h>
int sched_getaffinity(pid_t pid, size_t bytes, cpu_set_t *set) {
  (void)pid;
  memset(set, 0, bytes);
  for (int core = 0; core < 64; core++) CPU_SET_S(core, bytes, set);
  return 0;
}
long __sysconf(int name);
long sysconf(int name) {
  return name == _SC_NPROCESSORS_ONLN || name == _SC_NPROCESSORS_CONF ? 64 : __sysconf(name);
}
"""

#: Delays syncs, reads and compactions. It has its own file, because the benchmarks compile it too.
FAULTY_DISK = Path(__file__).with_name("faulty_disk.c").read_text()


def build(folder, name, source):
    """Compiles a shared library and returns its path."""
    (folder / f"{name}.c").write_text(source)
    library = folder / f"{name}.so"
    system("gcc", "-shared", "-fPIC", "-O1", "-Wall", "-o", library, folder / f"{name}.c", "-ldl")
    return library


def wrapper(folder, name, setup, node=None):
    """Writes a script that runs the shell lines `setup` and then kv-node. Returns its path.

    `node` is another wrapper to run in the place of kv-node.
    """
    path = folder / name
    path.write_text(f'#!/bin/sh\n{setup}\nexec {node or binary("kv-node")} "$@"\n')
    os.chmod(path, 0o755)
    return path


def node_without_sync(folder):
    library = build(folder, "nosync", NO_SYNC)
    return wrapper(folder, "kv-node-nosync", f"export LD_PRELOAD={library}")


def node_with_64_cores(folder):
    """Returns a kv-node wrapper that sees 64 cores, and is told to use them despite a CPU quota."""
    library = build(folder, "cores", MANY_CORES)
    return wrapper(folder, "kv-node-cores", f"export LD_PRELOAD={library} RINGKV_THREADS=64")


def node_with_source_address(folder):
    """Returns a kv-node wrapper with which node `rides-N` connects from 127.0.1.N.

    The wrapper finds the name in its arguments, `run --config DIR/nodes/<name>/node.json`.
    """
    library = build(folder, "source", SOURCE_ADDRESS)
    setup = f'name=$(basename "$(dirname "$3")")\nexport LD_PRELOAD={library} SOURCE_ADDRESS=127.0.1.${{name##*-}}'
    return wrapper(folder, "kv-node-from", setup)


class Clocks:
    """The wall clocks of a cluster's nodes. `node` is the kv-node wrapper that uses them."""

    def __init__(self, folder, node=None):
        self.folder = folder
        library = build(folder, "clock", WRONG_CLOCK)
        file = f'{folder}/$(basename "$(dirname "$config")").clock'
        # The last argument of a node or a proxy is `<its directory>/node.json`.
        setup = f"for config; do :; done\nexport CLOCK_FILE={file}\ntruncate -s 8 $CLOCK_FILE\nexport LD_PRELOAD={library}"
        self.node = wrapper(folder, "kv-node-clock", setup, node)

    def set_ahead(self, names, seconds):
        """Steps the clocks of these nodes to `seconds` ahead of the real time."""
        for name in names:
            with open(os.open(self.folder / f"{name}.clock", os.O_WRONLY | os.O_CREAT), "wb") as file:
                file.write(seconds.to_bytes(8, sys.byteorder, signed=True))


def node_with_wrong_clock(folder, name, seconds):
    """Returns a kv-node wrapper that sets the clock of the node `name` ahead by `seconds`."""
    clocks = Clocks(folder)
    clocks.set_ahead([name], seconds)
    return clocks.node


def source_address(name):
    return "127.0.1." + name.rpartition("-")[2]
