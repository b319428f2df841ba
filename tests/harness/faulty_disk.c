/* Delays the syncs, reads and compactions below $FAULT_DIRECTORY, as $FAULT_FILE prescribes,
   and fails syncs or the reads of a bad sector.
   The file is mapped into memory, so a change applies at once and a healthy disk costs nothing.
   The process tests and the benchmarks load this library with LD_PRELOAD. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { SYNCS, READS, COMPACTIONS, KINDS };
/* Special values of a delay. Only syncs can fail. */
enum { STALLED = -1, FAILING = -2 };
/* `calls` counts the calls that were affected. */
static struct fault { int64_t delay_ms, calls; } *faults;
/* Follows the faults in the file. Reads of this byte of this inode fail with EIO. */
static volatile struct sector { int64_t inode, offset; } *bad;
static const char *directory;

__attribute__((constructor)) static void map_faults(void) {
  directory = getenv("FAULT_DIRECTORY");
  int fd = open(getenv("FAULT_FILE"), O_RDWR | O_CREAT | O_CLOEXEC, 0644);
  size_t bytes = KINDS * sizeof *faults + sizeof *bad;
  if (fd < 0 || ftruncate(fd, bytes) != 0) abort();
  faults = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  if (faults == MAP_FAILED) abort();
  bad = (struct sector *)(faults + KINDS);
  close(fd);
}

static int is_affected(int kind, int fd) {
  char link[32], path[PATH_MAX], thread[16];
  if (kind == COMPACTIONS && (prctl(PR_GET_NAME, thread) || strcmp(thread, "rocksdb:low"))) return 0;
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  ssize_t length = readlink(link, path, sizeof path), prefix = strlen(directory);
  if (length < prefix || memcmp(path, directory, prefix) != 0) return 0;
  /* A compaction also writes the manifest, for which flushes wait. */
  return kind != COMPACTIONS || memcmp(path + length - 4, ".sst", 4) == 0;
}

static int64_t now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void delay(int kind, int fd) {
  if (!faults || !__atomic_load_n(&faults[kind].delay_ms, __ATOMIC_RELAXED)) return;
  int saved = errno;
  if (is_affected(kind, fd)) {
    __atomic_add_fetch(&faults[kind].calls, 1, __ATOMIC_RELAXED);
    for (int64_t begin = now_ms();;) {
      int64_t ms = __atomic_load_n(&faults[kind].delay_ms, __ATOMIC_RELAXED);
      int64_t left = ms == STALLED ? INT64_MAX : begin + ms - now_ms();
      if (left <= 0) break;
      usleep(1000 * (left < 20 ? left : 20));
    }
  }
  errno = saved;
}

/* A negative `at` stands for the position of the file. */
static int is_unreadable(int fd, int64_t at, int64_t n) {
  struct stat file;
  if (!bad || !bad->inode || fstat(fd, &file) || (int64_t)file.st_ino != bad->inode) return 0;
  if (at < 0) at = lseek(fd, 0, SEEK_CUR);
  return is_affected(READS, fd) && at <= bad->offset && bad->offset < at + n;
}

static int fails_to_sync(int fd) {
  return faults && __atomic_load_n(&faults[SYNCS].delay_ms, __ATOMIC_RELAXED) == FAILING && is_affected(SYNCS, fd);
}

#define FAULTY(kind, type, name, parameters, arguments, fails) \
  type name parameters {                                       \
    static type(*real) parameters;                             \
    if (!real) real = dlsym(RTLD_NEXT, #name);                 \
    delay(kind, fd);                                           \
    if (fails) return errno = EIO, -1;                         \
    return real arguments;                                     \
  }
#define DELAYED(kind, type, name, parameters, arguments) FAULTY(kind, type, name, parameters, arguments, 0)
FAULTY(SYNCS, int, fsync, (int fd), (fd), fails_to_sync(fd))
FAULTY(SYNCS, int, fdatasync, (int fd), (fd), fails_to_sync(fd))
DELAYED(COMPACTIONS, ssize_t, write, (int fd, const void *from, size_t n), (fd, from, n))
DELAYED(READS, ssize_t, readv, (int fd, const struct iovec *to, int n), (fd, to, n))
FAULTY(READS, ssize_t, read, (int fd, void *to, size_t n), (fd, to, n), is_unreadable(fd, -1, n))
FAULTY(READS, ssize_t, pread, (int fd, void *to, size_t n, off_t at), (fd, to, n, at), is_unreadable(fd, at, n))
FAULTY(READS, ssize_t, pread64, (int fd, void *to, size_t n, off64_t at), (fd, to, n, at), is_unreadable(fd, at, n))
