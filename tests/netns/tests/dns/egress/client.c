/* client NAME COUNT CACHED: looks a name up and connects to port 443, COUNT times. Now and then it
 * also connects to the address CACHED. It fails unless every first SYN is accepted. */
#define _GNU_SOURCE
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

static const char *visit(const char *name) {
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found;
    struct tcp_info info;
    socklen_t length = sizeof info;
    int retries = 1, error = getaddrinfo(name, "443", &hints, &found);
    char byte;
    if (error) return gai_strerror(error);
    int stream = socket(found->ai_family, SOCK_STREAM, 0);
    setsockopt(stream, IPPROTO_TCP, TCP_SYNCNT, &retries, sizeof retries);
    if (connect(stream, found->ai_addr, found->ai_addrlen)) return "no connection";
    if (getsockopt(stream, IPPROTO_TCP, TCP_INFO, &info, &length)) return "no TCP_INFO";
    if (info.tcpi_total_retrans) return "the first SYN was lost";
    if (read(stream, &byte, 1)) return "the server has not closed";
    close(stream);
    freeaddrinfo(found);
    return NULL;
}

int main(int count, char **words) {
    for (int round = 0; count == 4 && round < atoi(words[2]); round++) {
        const char *name = words[1], *failure = visit(name);
        if (!failure && round % 100 == 0) failure = visit(name = words[3]);
        if (failure) return printf("round %d, %s: %s\n", round, name, failure), 1;
    }
    return count != 4;
}
