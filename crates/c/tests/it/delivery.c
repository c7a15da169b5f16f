/* Uses identities, publishers, durable subscriptions, groups and requests, correctly and incorrectly. */
#define _POSIX_C_SOURCE 200809L
#include "enroute.h"
#include <assert.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#define WAIT 60000
#define OK(call) \
    ((call) == ENROUTE_OK ? (void)0 : (fprintf(stderr, "line %d: %s\n", __LINE__, enroute_error()), abort()))
#define SAME(a, b) assert(strcmp(a, b) == 0)

static enroute_client *client;

static enroute_event *receive(enroute_consumer *consumer, const char *document) {
    enroute_event *event;
    OK(enroute_consumer_next(consumer, WAIT, &event));
    SAME(enroute_event_document(event), document);
    return event;
}

static void print_identity(void) {
    char peer[ENROUTE_PEER_ID_SIZE], again[ENROUTE_PEER_ID_SIZE];
    OK(enroute_identity("identity", peer, sizeof peer));
    OK(enroute_identity("identity", again, strlen(peer) + 1));
    SAME(peer, again);
    assert(enroute_identity("identity", again, strlen(peer)) == ENROUTE_INVALID);
    fputs(peer, stdout);
}

/* The broker's only access rule names the identity, so a client without it has no rights. */
static void connect_with_identity(const char *address) {
    enroute_code code = enroute_connect(address, false, &client);
    if (code == ENROUTE_OK) {
        code = enroute_publish_durable(client, "{\"n\":1}", NULL, 0, WAIT);
        SAME(enroute_error_kind(), "not_permitted");
        enroute_close(client);
    }
    assert(code == ENROUTE_REFUSED && strstr(enroute_error_hint(), "identity"));
    OK(enroute_connect_as(address, false, "identity", NULL, &client));
}

static void publisher_resumes(void) {
    enroute_publisher *first, *second;
    OK(enroute_publisher_open(client, "meter", &first));
    assert(enroute_publisher_last(first) == 0);
    assert(enroute_publisher_open(client, "other", &second) == ENROUTE_INVALID);
    assert(enroute_publisher_publish(first, "[1]", NULL, 0, WAIT) == ENROUTE_INVALID);
    OK(enroute_publisher_publish(first, "{\"m\":1}", NULL, 0, WAIT));
    enroute_code code = enroute_publisher_publish(first, "{\"m\":2}", NULL, 0, 0);
    assert(code == ENROUTE_OK || code == ENROUTE_TIMEOUT);
    OK(enroute_publisher_publish(first, "{\"m\":3}", NULL, 0, WAIT));
    enroute_publisher_close(first);
    OK(enroute_publisher_open(client, "meter", &second));
    assert(enroute_publisher_last(second) == 3);
    enroute_publisher_close(second);
}

static void *receive_third(void *consumer) {
    return receive(consumer, "{\"d\":3}");
}

static void only_consumer(const char *address) {
    enroute_consumer *consumer;
    enroute_event *none;
    assert(enroute_durable(client, "d", NULL, &consumer) == ENROUTE_REFUSED);
    SAME(enroute_error_kind(), "unknown_name");
    assert(enroute_durable(client, "d", "d >", &consumer) == ENROUTE_INVALID && *enroute_error_hint());
    SAME(enroute_error_kind(), "");
    OK(enroute_durable(client, "d", "d > 0", &consumer));
    assert(enroute_consumer_next(consumer, 0, &none) == ENROUTE_TIMEOUT);
    OK(enroute_publish_durable(client, "{\"d\":1}", (const uint8_t *)"raw", 3, WAIT));
    OK(enroute_publish_reliable(client, "{\"d\":2}", NULL, 0, WAIT));
    assert(enroute_consumer_next(consumer, WAIT, NULL) == ENROUTE_INVALID);
    enroute_event *first = receive(consumer, "{\"d\":1}"), *second = receive(consumer, "{\"d\":2}");
    size_t length;
    assert(memcmp(enroute_event_payload(first, &length), "raw", 3) == 0 && length == 3);
    assert(enroute_nack(first, "no") == ENROUTE_INVALID);
    assert(enroute_nack_dead_letter(first, "no") == ENROUTE_INVALID);
    assert(strcmp(enroute_event_topic(first), "") == 0);

    /* A thread that waits for the next event does not block an acknowledgement. */
    pthread_t thread;
    void *third;
    assert(pthread_create(&thread, NULL, receive_third, consumer) == 0);
    OK(enroute_ack(first, WAIT));
    assert(enroute_ack(first, WAIT) == ENROUTE_INVALID);
    OK(enroute_publish_durable(client, "{\"d\":3}", NULL, 0, WAIT));
    assert(pthread_join(thread, &third) == 0);
    enroute_consumer_close(consumer);
    assert(enroute_ack(third, WAIT) == ENROUTE_CLOSED);

    assert(enroute_durable(client, "d", "d > 1", &consumer) == ENROUTE_REFUSED);
    SAME(enroute_error_kind(), "filter_change");
    assert(enroute_durable_update(client, "d", "d > 1", false) == ENROUTE_REFUSED);
    OK(enroute_durable_update(client, "d", "d > 1", true));
    OK(enroute_durable(client, "d", "d > 1", &consumer));
    enroute_consumer_close(consumer);

    OK(enroute_durable(client, "d", NULL, &consumer));
    enroute_event *again = receive(consumer, "{\"d\":2}");
    SAME(enroute_event_id(again), enroute_event_id(second));
    assert(strcmp(enroute_event_id(again), enroute_event_id(first)) != 0);
    enroute_event_free(receive(consumer, "{\"d\":3}"));
    enroute_client *other;
    OK(enroute_connect_as(address, false, "identity", NULL, &other));
    OK(enroute_durable_delete(other, "d"));
    enroute_close(other);
    assert(enroute_consumer_next(consumer, WAIT, &none) == ENROUTE_REFUSED);
    SAME(enroute_error_kind(), "taken_over");
    enroute_consumer_close(consumer);
    enroute_event_free(first), enroute_event_free(second), enroute_event_free(third), enroute_event_free(again);
}

static void shared_consumer(void) {
    enroute_consumer *consumer;
    OK(enroute_durable_shared(client, "s", "s > 0", 4, WAIT, "key", &consumer));
    OK(enroute_publish_durable(client, "{\"s\":1,\"key\":7}", NULL, 0, WAIT));
    OK(enroute_publish_durable(client, "{\"s\":2,\"key\":7}", NULL, 0, WAIT));
    enroute_event_free(receive(consumer, "{\"s\":1,\"key\":7}"));
    enroute_event *event = receive(consumer, "{\"s\":1,\"key\":7}");
    assert(enroute_event_redeliveries(event) == 1);

    /* A forked child that frees the event must not write to its parent's connection. */
    pid_t child = fork();
    if (child == 0) {
        enroute_event_free(event);
        _exit(0);
    }
    int status;
    assert(waitpid(child, &status, 0) == child && status == 0);
    OK(enroute_ack(event, 0));
    enroute_event_free(event);
    event = receive(consumer, "{\"s\":2,\"key\":7}");
    enroute_consumer_close(consumer);
    OK(enroute_ack(event, WAIT));
    enroute_event_free(event);
}

static void group_answers_requests(void) {
    enroute_consumer *member, *replies;
    enroute_event *none;
    OK(enroute_group(client, "g", "q > 0", 1, NULL, &member));
    OK(enroute_publish(client, "{\"q\":1}", NULL, 0));
    enroute_event *event = receive(member, "{\"q\":1}");
    assert(!enroute_event_is_request(event) && enroute_reply(client, event, "{}", NULL, 0, WAIT) == ENROUTE_INVALID);
    enroute_event_free(event);
    OK(enroute_request_all(client, "{\"q\":2}", NULL, 0, WAIT, &replies));
    event = receive(member, "{\"q\":2}");
    assert(enroute_event_is_request(event));
    OK(enroute_reply(client, event, "{\"a\":[1]}", NULL, 0, WAIT));
    enroute_event_free(event);
    enroute_event_free(receive(replies, "{\"a\":[1]}"));
    assert(enroute_consumer_next(replies, WAIT, &none) == ENROUTE_CLOSED);
    assert(enroute_request(client, "{\"q\":3}", NULL, 0, 10, &none) == ENROUTE_TIMEOUT && *enroute_error_hint());
    enroute_consumer_close(replies);
    enroute_consumer_close(member);
}

/* Without an argument, the program creates its identity. With a broker's address, it runs the tests. */
int main(int count, char **arguments) {
    if (count == 1) {
        print_identity();
        return 0;
    }
    connect_with_identity(arguments[1]);
    publisher_resumes();
    only_consumer(arguments[1]);
    shared_consumer();
    group_answers_requests();
    enroute_close(client);
    puts("passed");
    return 0;
}
