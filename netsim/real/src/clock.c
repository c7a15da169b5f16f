/* The wall clock of one process, as many seconds off as the file says that ENROUTE_CLOCK names: eight bytes, in the machine's
   order, which whoever started the process may change at any time. The next eight bytes are the seconds for which the machine has
   been suspended. They add to the wall clock and to CLOCK_BOOTTIME, while CLOCK_MONOTONIC stays as it is. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static int (*ask)(clockid_t, struct timespec *);
static const volatile int64_t *shift;

__attribute__((constructor)) static void prepare(void) {
  const char *path = getenv("ENROUTE_CLOCK");
  int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
  ask = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
  if (file >= 0) {
    void *page = mmap(0, 2 * sizeof *shift, PROT_READ, MAP_SHARED, file, 0);
    if (page != MAP_FAILED) shift = page;
    close(file);
  }
}

int clock_gettime(clockid_t clock, struct timespec *now) {
  if (!ask) prepare();
  int result = ask(clock, now);
  if (result == 0 && shift && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
    now->tv_sec += shift[0] + shift[1];
    if (now->tv_sec < 0) now->tv_sec = 0;
  }
#ifdef CLOCK_BOOTTIME
  if (result == 0 && shift && clock == CLOCK_BOOTTIME) now->tv_sec += shift[1];
#endif
  return result;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
  (void)zone;
  struct timespec time;
  int result = clock_gettime(CLOCK_REALTIME, &time);
  now->tv_sec = time.tv_sec;
  now->tv_usec = time.tv_nsec / 1000;
  return result;
}

time_t time(time_t *now) {
  struct timespec time;
  clock_gettime(CLOCK_REALTIME, &time);
  if (now) *now = time.tv_sec;
  return time.tv_sec;
}
