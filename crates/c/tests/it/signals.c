/* Blocks signals after the library has started its threads, and expects to receive them. */
#define _POSIX_C_SOURCE 200809L
#include "enroute.h"
#include <assert.h>
#include <dirent.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static int blocks_sigterm(int thread) {
    char line[256];
    unsigned long long mask = ~0ULL;
    snprintf(line, sizeof line, "/proc/self/task/%d/status", thread);
    FILE *status = fopen(line, "r");
    if (!status) return 1; /* The thread has ended. */
    while (fgets(line, sizeof line, status)) sscanf(line, "SigBlk: %llx", &mask);
    fclose(status);
    return mask >> (SIGTERM - 1) & 1;
}

int main(void) {
    enroute_node *node;
    enroute_client *client;
    enroute_consumer *consumer;
    assert(!enroute_node_start("listen = ['127.0.0.1:0']\ndata_dir = 'data'", &node));
    assert(!enroute_connect(enroute_node_address(node), false, &client));
    assert(!enroute_durable(client, "all", "n > 0", &consumer));

    DIR *threads = opendir("/proc/self/task");
    for (struct dirent *entry; (entry = readdir(threads));) {
        int thread = atoi(entry->d_name);
        assert(!thread || blocks_sigterm(thread) == (thread != getpid()));
    }
    closedir(threads);

    sigset_t set;
    int received;
    sigemptyset(&set);
    sigaddset(&set, SIGTERM);
    sigprocmask(SIG_BLOCK, &set, NULL);
    kill(getpid(), SIGTERM);
    assert(!sigwait(&set, &received) && received == SIGTERM);
    enroute_consumer_close(consumer);
    enroute_close(client);
    enroute_node_stop(node);
    return 0;
}
