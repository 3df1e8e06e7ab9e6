// Delays each fsync by the milliseconds in the file that FSYNC_DELAY_FILE names.
// The fsync of a block file also waits while the third byte of that file is set.
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_block(int fd) {
  char link[40], path[4096] = {0};
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  return readlink(link, path, sizeof path - 1) > 0 && strstr(path, ".block");
}

static int delayed(long call, int fd) {
  uint16_t ms = 0;
  int setting = open(getenv("FSYNC_DELAY_FILE"), O_RDONLY | O_CLOEXEC);
  if (read(setting, &ms, sizeof ms) == sizeof ms && ms) usleep(1000 * ms);
  char held;
  while (pread(setting, &held, 1, sizeof ms) == 1 && held && is_block(fd)) usleep(10000);
  close(setting);
  return syscall(call, fd);
}

int fsync(int fd) { return delayed(SYS_fsync, fd); }
int fdatasync(int fd) { return delayed(SYS_fdatasync, fd); }
