// A consumer's descriptor, advertisements, topics, ages, and the events that a disconnected client drops.
#include "enroute.h"
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

#define REQUIRE(condition) \
    if (!(condition)) return fprintf(stderr, "line %d: %s\n", __LINE__, enroute_error()), 1

int main(void) {
    enroute_node *node;
    enroute_client *client, *offline;
    enroute_consumer *consumer;
    enroute_event *event;
    struct pollfd ready = {.events = POLLIN};
    REQUIRE(enroute_node_start("data_dir = 'data'", &node) == ENROUTE_OK);
    REQUIRE(enroute_node_client(node, &client) == ENROUTE_OK);
    REQUIRE(enroute_durable(client, "all", "n > 0", &consumer) == ENROUTE_OK);
    REQUIRE(enroute_consumer_descriptor(consumer, &ready.fd) == ENROUTE_OK);
    REQUIRE(poll(&ready, 1, 0) == 0 && enroute_consumer_next(consumer, 0, &event) == ENROUTE_TIMEOUT);

    REQUIRE(enroute_advertise(client, "small", "n < 10") == ENROUTE_OK);
    REQUIRE(enroute_publish_durable(client, "{\"n\": 10}", NULL, 0, -1) == ENROUTE_REFUSED);
    REQUIRE(enroute_unadvertise(client, "small") == ENROUTE_OK);
    for (int count = 0; count < 50; count++) REQUIRE(enroute_publish_durable(client, "{\"n\": 10}", NULL, 0, -1) == ENROUTE_OK);
    for (int count = 0; count < 50; count++) {
        REQUIRE(poll(&ready, 1, 60000) == 1 && enroute_consumer_next(consumer, 0, &event) == ENROUTE_OK);
        REQUIRE(enroute_ack(event, -1) == ENROUTE_OK);
        enroute_event_free(event);
    }
    REQUIRE(poll(&ready, 1, 0) == 0);

    char filter[256];
    REQUIRE(enroute_topic_filter("a/#/b", NULL, filter, sizeof filter) == ENROUTE_INVALID);
    REQUIRE(enroute_topic_filter("home/+", "value > 20", filter, sizeof filter) == ENROUTE_OK);
    REQUIRE(enroute_subscribe(client, "warm", filter) == ENROUTE_OK);
    for (int durable = 0; durable < 2; durable++) {
        size_t length;
        REQUIRE(enroute_publish_topic(client, "home/a", (const uint8_t *)"19", 2, durable, -1) == ENROUTE_OK);
        REQUIRE(enroute_publish_topic(client, "home/a", (const uint8_t *)"21.5", 4, durable, -1) == ENROUTE_OK);
        REQUIRE(enroute_next(client, 60000, &event) == ENROUTE_OK);
        REQUIRE(enroute_event_payload(event, &length)[0] == '2' && length == 4);
        REQUIRE(durable ? enroute_event_age_ms(event) > 0 : enroute_event_age_ms(event) == -1);
        enroute_event_free(event);
    }
    enroute_node_stop(node);
    REQUIRE(poll(&ready, 1, 60000) == 1 && enroute_consumer_next(consumer, 0, &event) != ENROUTE_TIMEOUT);
    enroute_consumer_close(consumer);
    enroute_close(client);

    REQUIRE(enroute_connect("127.0.0.1:1", true, &offline) == ENROUTE_OK);
    for (int count = 0; count < 1500; count++) enroute_publish(offline, "{\"n\": 1}", NULL, 0);
    for (int tries = 0; tries < 6000 && enroute_unpublished(offline) < 500; tries++) enroute_wait_connected(offline, 10);
    REQUIRE(enroute_unpublished(offline) == 500);
    puts("passed");
    return 0;
}
