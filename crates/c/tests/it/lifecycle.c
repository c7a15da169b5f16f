/* Uses the library with an identity and a document, in a forked child, and from an atexit handler. */
#define _POSIX_C_SOURCE 200809L
#include "enroute.h"
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

static enroute_node *node;
static enroute_client *client;
static int is_child;

static void finish(void) {
    if (!is_child) {
        enroute_event *event;
        assert(enroute_publish(client, "{\"n\":1}", NULL, 0) == ENROUTE_OK);
        assert(enroute_next(client, 60000, &event) == ENROUTE_OK);
        puts(enroute_event_json(event));
        enroute_event_free(event);
        assert(enroute_subscribe(client, "bad", "n >") == ENROUTE_INVALID && strlen(enroute_error()) > 0);
    }
    enroute_close(client);
    enroute_node_stop(node);
}

static void exchange_document(void) {
    const char *document = "{\"n\":2,\"a\":{\"tags\":[\"x\"],\"none\":null}}";
    enroute_event *event;
    assert(enroute_publish_document(client, "[1]") == ENROUTE_INVALID);
    assert(enroute_publish_document(client, "{\"mass\":1e999}") == ENROUTE_OK);
    assert(strstr(enroute_warning(), "mass") != NULL);
    assert(enroute_publish_document(client, document) == ENROUTE_OK);
    assert(strcmp(enroute_warning(), "") == 0);
    assert(enroute_next(client, 60000, &event) == ENROUTE_OK);
    assert(strcmp(enroute_event_document(event), document) == 0);
    assert(strcmp(enroute_event_json(event), "{\"a.tags\":[\"x\"],\"n\":2}") == 0);
    enroute_event_free(event);
}

/* The arguments are the directory of an identity, and a directory without one. */
int main(int count, char **arguments) {
    assert(count == 3);
    assert(enroute_node_start("listen = ['127.0.0.1:0']", &node) == ENROUTE_OK);
    const char *address = enroute_node_address(node);
    assert(enroute_connect_as(address, false, arguments[2], NULL, &client) == ENROUTE_INVALID);
    assert(enroute_connect_as(address, false, arguments[1], NULL, &client) == ENROUTE_OK);
    assert(enroute_subscribe(client, "all", "n > 0") == ENROUTE_OK);
    uint64_t dropped = 1, gaps = 1;
    assert(enroute_losses(client, &dropped, &gaps) == ENROUTE_OK && dropped == 0 && gaps == 0);
    exchange_document();
    atexit(finish);

    pid_t child = fork();
    if (child == 0) {
        is_child = 1;
        exit(enroute_subscribe(client, "other", "n > 1") == ENROUTE_FAILED && strstr(enroute_error(), "forked") ? 0 : 1);
    }
    int status;
    assert(waitpid(child, &status, 0) == child && status == 0);
    return 0;
}
