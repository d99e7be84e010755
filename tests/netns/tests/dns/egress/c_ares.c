/* c_ares NAME...: looks each name up on one channel of c-ares, and connects to its port 443. */
#include <ares.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

static void visit(void *failure, int status, int timeouts, struct ares_addrinfo *found) {
    const char **cause = failure;
    if (status != ARES_SUCCESS) {
        *cause = ares_strerror(status);
        return;
    }
    int stream = socket(found->nodes->ai_family, SOCK_STREAM, 0);
    if (timeouts) *cause = "a query has timed out";
    if (connect(stream, found->nodes->ai_addr, found->nodes->ai_addrlen)) *cause = "no connection";
    close(stream);
    ares_freeaddrinfo(found);
}

int main(int count, char **names) {
    struct ares_options options = {.evsys = ARES_EVSYS_DEFAULT};
    struct ares_addrinfo_hints hints = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM};
    ares_channel_t *channel;
    if (ares_library_init(ARES_LIB_INIT_ALL)) return 2;
    if (ares_init_options(&channel, &options, ARES_OPT_EVENT_THREAD)) return 2;

    for (int at = 1; at < count; at++) {
        const char *failure = NULL;
        ares_getaddrinfo(channel, names[at], "443", &hints, visit, &failure);
        ares_queue_wait_empty(channel, -1);
        if (failure) return printf("%s: %s\n", names[at], failure), 1;
    }
    return 0;
}
