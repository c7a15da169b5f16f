/* Delays each sync of one process by as many milliseconds as the file says that ENROUTE_SYNC_DELAY names: eight bytes, in
   the machine's order. A change also applies to the syncs that are waiting. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

static const volatile int64_t *delay;

__attribute__((constructor)) static void prepare(void) {
  const char *path = getenv("ENROUTE_SYNC_DELAY");
  void *page = path ? mmap(0, sizeof *delay, PROT_READ, MAP_SHARED, open(path, O_RDONLY | O_CLOEXEC), 0) : MAP_FAILED;
  /* A run whose faults have no effect must not pass. */
  if (page == MAP_FAILED) abort();
  delay = page;
}

static int delayed(long call, int file) {
  for (int64_t waited = 0; waited < *delay; waited += 10) usleep(10000);
  return (int)syscall(call, file);
}

int fsync(int file) { return delayed(SYS_fsync, file); }

int fdatasync(int file) { return delayed(SYS_fdatasync, file); }
