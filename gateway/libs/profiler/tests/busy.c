// Spins for up to 30 seconds in three nested functions.

#include <unistd.h>

__attribute__((noinline)) long inner(long rounds) {
    volatile long sum = 0;
    for (long round = 0; round < rounds; round++) sum += round;
    return sum;
}

__attribute__((noinline)) long middle(long rounds) { return inner(rounds) + 1; }

__attribute__((noinline)) long outer(long rounds) { return middle(rounds) + 1; }

int main(void) {
    alarm(30);
    for (;;) outer(1000000);
}
