// Delays each fsync by the milliseconds in the file that FSYNC_DELAY_FILE names.
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int delayed(long call, int fd) {
  uint16_t ms = 0;
  int setting = open(getenv("FSYNC_DELAY_FILE"), O_RDONLY | O_CLOEXEC);
  if (read(setting, &ms, sizeof ms) == sizeof ms && ms) usleep(1000 * ms);
  close(setting);
  return syscall(call, fd);
}

int fsync(int fd) { return delayed(SYS_fsync, fd); }
int fdatasync(int fd) { return delayed(SYS_fdatasync, fd); }
