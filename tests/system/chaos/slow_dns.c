/* Replaces the system's name resolution: each look-up takes the milliseconds in the file LOOKUP_DELAY_FILE, and
   fails if that is five seconds or more. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

typedef int look_up(const char *, const char *, const struct addrinfo *, struct addrinfo **);

int getaddrinfo(const char *node, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    long ms = 0;
    const char *path = getenv("LOOKUP_DELAY_FILE");
    FILE *file = path ? fopen(path, "r") : NULL;
    if (file) {
        if (fscanf(file, "%ld", &ms) != 1) ms = 0;
        fclose(file);
    }
    if (ms > 0) usleep(ms * 1000);
    if (ms >= 5000) return EAI_AGAIN;
    return ((look_up *)dlsym(RTLD_NEXT, "getaddrinfo"))(node, service, hints, found);
}
