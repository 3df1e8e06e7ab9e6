/* A preloaded library that shifts the wall clock of a process by the hours in the first two bytes of $CLOCK_OFFSET_FILE.
 * If the next two bytes are not zero, the fraction of each second stays between 0.8 and 0.9.
 * Monotonic clocks stay true, as they do when an operator sets the time.
 *
 * libfaketime deadlocks with jemalloc: each calls the other while it initialises. */
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile short *hours;

[[gnu::constructor]] static void map_offset() {
  int file = open(getenv("CLOCK_OFFSET_FILE"), O_RDONLY);
  hours = mmap(nullptr, 2 * sizeof *hours, PROT_READ, MAP_SHARED, file, 0);
  if (hours == MAP_FAILED) abort();
  close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = syscall(SYS_clock_gettime, clock, time);
  if (result == 0 && hours && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
    time->tv_sec += hours[0] * 3600;
    if (hours[1]) time->tv_nsec = 800000000 + time->tv_nsec / 10;
  }
  return result;
}
