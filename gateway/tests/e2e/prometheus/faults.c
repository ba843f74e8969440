// Preloaded into a gateway to inject faults. $FAULTS is a directory in which a file enables each one:
//   slow-disk  every fsync takes six seconds
//   port-N     data sent to TCP port N is lost
// $CLOCK_SKEW is the number of seconds by which the wall clock is ahead.
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

static int has_fault(const char *name) {
  char path[4096];
  snprintf(path, sizeof path, "%s/%s", getenv("FAULTS"), name);
  return access(path, F_OK) == 0;
}

static int is_blocked(int socket) {
  struct sockaddr_in peer;
  socklen_t length = sizeof peer;
  if (getpeername(socket, (struct sockaddr *)&peer, &length) != 0 || peer.sin_family != AF_INET) return 0;

  char name[16];
  snprintf(name, sizeof name, "port-%d", ntohs(peer.sin_port));
  return has_fault(name);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = syscall(SYS_clock_gettime, clock, time);
  const char *skew = getenv("CLOCK_SKEW");
  if (skew && clock == CLOCK_REALTIME) time->tv_sec += atoi(skew);
  return result;
}

int fdatasync(int file) {
  if (has_fault("slow-disk")) sleep(6);
  return syscall(SYS_fdatasync, file);
}

int fsync(int file) {
  if (has_fault("slow-disk")) sleep(6);
  return syscall(SYS_fsync, file);
}

ssize_t send(int socket, const void *data, size_t length, int flags) {
  return is_blocked(socket) ? (ssize_t)length : sendto(socket, data, length, flags, NULL, 0);
}

ssize_t writev(int file, const struct iovec *parts, int count) {
  if (!is_blocked(file)) return syscall(SYS_writev, file, parts, count);

  ssize_t length = 0;
  for (int index = 0; index < count; index++) length += parts[index].iov_len;
  return length;
}
