// A preloaded library that adds the bytes of each `memcpy` and `memmove` to the 64-bit number in DIR/copies.PID.
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <strings.h>
#include <sys/mman.h>
#include <unistd.h>

static unsigned long long early, *copied = &early;

[[gnu::constructor]] static void map_counter() {
  char path[PATH_MAX];
  snprintf(path, sizeof path, "%s/copies.%d", DIR, getpid());
  int file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
  if (file < 0 || ftruncate(file, sizeof *copied)) _exit(1);
  copied = mmap(nullptr, sizeof *copied, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  if (copied == MAP_FAILED) _exit(1);
  close(file);
}

void *memmove(void *to, const void *from, size_t length) {
  __atomic_fetch_add(copied, length, __ATOMIC_RELAXED);
  bcopy(from, to, length);
  return to;
}

void *memcpy(void *to, const void *from, size_t length) __attribute__((alias("memmove")));
