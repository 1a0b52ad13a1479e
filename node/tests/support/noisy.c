/* A preloaded library that prints to standard output, before `main` and while weights are loaded. */
#include <sys/syscall.h>
#include <unistd.h>

__attribute__((constructor)) static void loaded(void) { write(1, "noisy: loaded\n", 14); }

/* The loader calls this when it has read a mapped file. */
int munmap(void *address, size_t bytes) {
  write(1, "noisy: running\n", 15);
  return syscall(SYS_munmap, address, bytes);
}
