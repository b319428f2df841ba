/* Delays the syncs, reads and compactions below $FAULT_DIRECTORY, as $FAULT_FILE prescribes,
   and fails syncs or the reads of a bad sector. It can also model a cloud volume.
   The file is mapped into memory, so a change applies at once and a healthy disk costs nothing.
   The process tests and the benchmarks load this library with LD_PRELOAD. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdatomic.h>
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
/* Follows the sector in the file. A FAST volume only counts, and a CLOUD volume also delays. */
enum { UNCOUNTED, FAST, CLOUD };
static struct volume { _Atomic int64_t mode, reads, read_bytes, written_bytes, busy_until_ns; } *volume;
/* A cloud volume takes 1 ms per read and 2 ms per sync, and transfers 125 MB per second. */
enum { READ_NS = 1000000, SYNC_NS = 2000000, BYTE_NS = 8 };
/* It saves up 10 ms of unused bandwidth, and serves other calls between the parts of a long one. */
enum { BURST_NS = 10000000, PART_BYTES = 128 << 10 };
/* Linux lengthens each sleep by this time. */
enum { TIMER_SLACK_NS = 50000 };
static const char *directory;

__attribute__((constructor)) static void map_faults(void) {
  directory = getenv("FAULT_DIRECTORY");
  int fd = open(getenv("FAULT_FILE"), O_RDWR | O_CREAT | O_CLOEXEC, 0644);
  size_t bytes = KINDS * sizeof *faults + sizeof *bad + sizeof *volume;
  if (fd < 0 || ftruncate(fd, bytes) != 0) abort();
  faults = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  if (faults == MAP_FAILED) abort();
  bad = (struct sector *)(faults + KINDS);
  volume = (struct volume *)(bad + 1);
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

static int64_t now_ns(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000000000 + now.tv_nsec;
}

static int64_t now_ms(void) { return now_ns() / 1000000; }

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

/* Resolving a path takes longer than a cached read, so each descriptor's inode is remembered. */
static int is_on_volume(int fd) {
  static _Atomic ino_t inodes[4096];
  struct stat file;
  if (fstat(fd, &file) || !(S_ISREG(file.st_mode) || S_ISDIR(file.st_mode))) return 0;
  if (inodes[fd % 4096] == file.st_ino) return 1;
  if (!is_affected(READS, fd)) return 0;
  inodes[fd % 4096] = file.st_ino;
  return 1;
}

static void sleep_until(int64_t ns) {
  ns -= TIMER_SLACK_NS;
  struct timespec end = {ns / 1000000000, ns % 1000000000};
  while (now_ns() < ns) clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL);
}

/* Counts and delays a completed call. The real disk's time is part of the modelled latency.
   Every write has the kind COMPACTIONS here, and waits only for bandwidth. */
static void model_volume(int kind, int64_t begin_ns, int64_t bytes) {
  if (kind == READS) volume->reads++;
  atomic_fetch_add(kind == READS ? &volume->read_bytes : &volume->written_bytes, bytes);
  if (volume->mode != CLOUD) return;
  for (; bytes > 0; bytes -= PART_BYTES) {
    int64_t cost = BYTE_NS * (bytes < PART_BYTES ? bytes : PART_BYTES);
    int64_t earliest = now_ns() - BURST_NS, busy = volume->busy_until_ns, end;
    do end = (busy > earliest ? busy : earliest) + cost;
    while (!atomic_compare_exchange_weak(&volume->busy_until_ns, &busy, end));
    sleep_until(end);
  }
  if (kind != COMPACTIONS) sleep_until(begin_ns + (kind == READS ? READ_NS : SYNC_NS));
}

#define FAULTY(kind, type, name, parameters, arguments, fails)     \
  type name parameters {                                           \
    static type(*real) parameters;                                 \
    if (!real) real = dlsym(RTLD_NEXT, #name);                     \
    delay(kind, fd);                                               \
    if (fails) return errno = EIO, -1;                             \
    if (!volume || volume->mode == UNCOUNTED || !is_on_volume(fd)) \
      return real arguments;                                       \
    int64_t begin_ns = now_ns();                                   \
    type result = real arguments;                                  \
    if (result >= 0) model_volume(kind, begin_ns, result);         \
    return result;                                                 \
  }
#define DELAYED(kind, type, name, parameters, arguments) FAULTY(kind, type, name, parameters, arguments, 0)
FAULTY(SYNCS, int, fsync, (int fd), (fd), fails_to_sync(fd))
FAULTY(SYNCS, int, fdatasync, (int fd), (fd), fails_to_sync(fd))
DELAYED(COMPACTIONS, ssize_t, write, (int fd, const void *from, size_t n), (fd, from, n))
DELAYED(COMPACTIONS, ssize_t, pwrite, (int fd, const void *from, size_t n, off_t at), (fd, from, n, at))
DELAYED(COMPACTIONS, ssize_t, pwrite64, (int fd, const void *from, size_t n, off64_t at), (fd, from, n, at))
DELAYED(READS, ssize_t, readv, (int fd, const struct iovec *to, int n), (fd, to, n))
FAULTY(READS, ssize_t, read, (int fd, void *to, size_t n), (fd, to, n), is_unreadable(fd, -1, n))
FAULTY(READS, ssize_t, pread, (int fd, void *to, size_t n, off_t at), (fd, to, n, at), is_unreadable(fd, at, n))
FAULTY(READS, ssize_t, pread64, (int fd, void *to, size_t n, off64_t at), (fd, to, n, at), is_unreadable(fd, at, n))
