// Records which functions of an x86-64 program run. order.py loads it with LD_PRELOAD.
//
// Each function gets a breakpoint that is removed when it is first hit, so the program runs at its normal speed.
// FUNCTIONS_FILE has the functions' addresses as sorted 64-bit integers. Those that run are appended to CALLS_FILE.

#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <link.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#ifndef __x86_64__
#error "generate the link order on x86-64; it applies to every architecture"
#endif

enum { BREAKPOINT = 0xcc };

static uint8_t *program;
static uint8_t *original_code;
static int calls_file;

static void record_call(int number, siginfo_t *info, void *context) {
  greg_t *instruction = &((ucontext_t *)context)->uc_mcontext.gregs[REG_RIP];
  *instruction -= 1;

  uint64_t address = (uint8_t *)*instruction - program;
  program[address] = original_code[address];
  if (write(calls_file, &address, sizeof address) < 0) abort();
}

__attribute__((constructor)) static void set_breakpoints(void) {
  // Child processes may be other programs.
  unsetenv("LD_PRELOAD");

  int functions_file = open(getenv("FUNCTIONS_FILE"), O_RDONLY | O_CLOEXEC);
  off_t size = lseek(functions_file, 0, SEEK_END);
  const uint64_t *addresses = mmap(NULL, size, PROT_READ, MAP_PRIVATE, functions_file, 0);
  if (addresses == MAP_FAILED) err(1, "cannot read FUNCTIONS_FILE");

  calls_file = open(getenv("CALLS_FILE"), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
  if (calls_file < 0) err(1, "cannot open CALLS_FILE");

  size_t count = size / sizeof *addresses;
  uint64_t start = addresses[0] - addresses[0] % getpagesize();
  uint64_t end = addresses[count - 1] + 1;
  program = (uint8_t *)_r_debug.r_map->l_addr;
  original_code = malloc(end);
  if (!original_code || mprotect(program + start, end - start, PROT_READ | PROT_WRITE | PROT_EXEC) < 0)
    err(1, "cannot set breakpoints");

  sigaction(SIGTRAP, &(struct sigaction){.sa_sigaction = record_call, .sa_flags = SA_SIGINFO}, NULL);
  for (size_t index = 0; index < count; index++) {
    original_code[addresses[index]] = program[addresses[index]];
    program[addresses[index]] = BREAKPOINT;
  }
}
