/* The C driver of the common scenario. README.md describes the steps. */
#define _POSIX_C_SOURCE 200809L
#include "enroute.h"
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define WAIT_MS 60000
#define POLL_MS 10
#define MAX_EVENTS 32

/* The `n` and the ids of received events. */
typedef struct {
    int count;
    int numbers[MAX_EVENTS];
    char ids[MAX_EVENTS][80];
} Received;

static enroute_client *client;

static void check(enroute_code code) {
    if (code != ENROUTE_OK) {
        fprintf(stderr, "error %d: %s\n  hint: %s\n", code, enroute_error(), enroute_error_hint());
        exit(1);
    }
}

/* Returns the text after a member's name. The scenario's events are simple enough to need no JSON parser. */
static const char *member(const enroute_event *event, const char *name) {
    const char *found = strstr(enroute_event_json(event), name);
    return found ? found + strlen(name) : "";
}

static int number(const enroute_event *event) {
    return atoi(member(event, "\"n\":"));
}

static const char *numbered(const char *kind, int n) {
    static char json[80];
    snprintf(json, sizeof json, "{\"kind\":\"%s\",\"n\":%d}", kind, n);
    return json;
}

/* Records an event unless its id has arrived before, and frees it. */
static void record(Received *received, enroute_event *event) {
    int index = 0;
    while (index < received->count && strcmp(received->ids[index], enroute_event_id(event)) != 0) {
        index++;
    }
    if (index == received->count && index < MAX_EVENTS) {
        snprintf(received->ids[index], sizeof received->ids[index], "%s", enroute_event_id(event));
        received->numbers[received->count++] = number(event);
    }
    enroute_event_free(event);
}

static void report(const char *step, const Received *received) {
    printf("{\"step\":\"%s\",\"received\":[", step);
    for (int index = 0; index < received->count; index++) {
        printf("%s%d", index ? "," : "", received->numbers[index]);
    }
    puts("]}");
}

static enroute_event *next_plain(void) {
    enroute_event *event;
    check(enroute_next(client, WAIT_MS, &event));
    return event;
}

static enroute_event *next(enroute_consumer *consumer) {
    enroute_event *event;
    check(enroute_consumer_next(consumer, WAIT_MS, &event));
    return event;
}

static void filter(void) {
    const double celsius[] = {20, 30, 25, 25.5};
    Received received = {0};
    check(enroute_subscribe(client, "filter", "kind = 'reading' AND celsius > 25"));
    for (int n = 1; n <= 4; n++) {
        char json[80];
        snprintf(json, sizeof json, "{\"kind\":\"reading\",\"n\":%d,\"celsius\":%g}", n, celsius[n - 1]);
        check(enroute_publish_document(client, json));
    }
    record(&received, next_plain());
    record(&received, next_plain());
    report("filter", &received);
}

static void nested(void) {
    check(enroute_subscribe(client, "nested", "customer.address.city = 'Köln'"));
    check(enroute_publish_document(client,
        "{\"kind\":\"doc\",\"customer\":{\"name\":\"Zoë\",\"address\":{\"city\":\"Köln\"}},"
        "\"items\":[{\"sku\":\"a\",\"count\":2}],\"tags\":[\"rush\"],\"note\":null,\"paid\":true,\"total\":2.5}"));
    enroute_event *event = next_plain();
    printf("{\"step\":\"nested\",\"received\":%s}\n", enroute_event_document(event));
    enroute_event_free(event);
}

static void traceparent(void) {
    check(enroute_subscribe(client, "traced", "kind = 'traced'"));
    check(enroute_publish_document(client,
        "{\"kind\":\"traced\",\"traceparent\":\"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01\"}"));
    enroute_event *event = next_plain();
    printf("{\"step\":\"traceparent\",\"received\":\"%s\"}\n", enroute_event_traceparent(event));
    enroute_event_free(event);
}

static void publish_orders(int last) {
    enroute_publisher *shop;
    enroute_code code;
    while ((code = enroute_publisher_open(client, "shop", &shop)) == ENROUTE_UNREACHABLE) {
        check(enroute_wait_connected(client, WAIT_MS));
    }
    check(code);
    for (int n = (int)enroute_publisher_last(shop) + 1; n <= last; n++) {
        check(enroute_publisher_publish(shop, numbered("order", n), NULL, 0, WAIT_MS));
    }
    enroute_publisher_close(shop);
}

static void consume_orders(enroute_consumer *orders, Received *received, int last) {
    for (int n = 0; n != last;) {
        enroute_event *order = next(orders);
        n = number(order);
        check(enroute_ack(order, WAIT_MS));
        record(received, order);
    }
}

static void durable(void) {
    enroute_consumer *orders;
    Received received = {0};
    char line[80];
    check(enroute_durable(client, "orders", "kind = 'order'", &orders));
    publish_orders(5);
    consume_orders(orders, &received, 2);
    puts("{\"step\":\"kill\"}");
    if (!fgets(line, sizeof line, stdin)) {
        exit(1);
    }
    publish_orders(10);
    consume_orders(orders, &received, 10);
    enroute_consumer_close(orders);
    report("durable", &received);
}

static const char *boolean(bool value) {
    return value ? "true" : "false";
}

static void nack(void) {
    enroute_consumer *jobs;
    check(enroute_durable_shared(client, "jobs", "kind = 'job'", 0, 0, NULL, &jobs));
    check(enroute_publish_durable(client, numbered("job", 1), NULL, 0, WAIT_MS));
    enroute_event *first = next(jobs);
    check(enroute_nack(first, "not yet"));
    enroute_event *second = next(jobs);
    check(enroute_ack(second, WAIT_MS));
    printf("{\"step\":\"nack\",\"received\":[%d,%d],\"redelivered\":[%s,%s]}\n", number(first), number(second),
           boolean(enroute_event_redeliveries(first) > 0), boolean(enroute_event_redeliveries(second) > 0));
    enroute_event_free(first);
    enroute_event_free(second);
    enroute_consumer_close(jobs);
}

static double seconds(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

static void retry(const char *name) {
    enroute_consumer *jobs;
    char failed[80], topic[80], reason[16] = "";
    snprintf(failed, sizeof failed, "enroute.failed = '%s'", name);
    snprintf(topic, sizeof topic, "%s/van", name);
    check(enroute_durable_shared(client, name, NULL, 0, 0, NULL, &jobs));
    check(enroute_subscribe(client, "failed", failed));
    check(enroute_publish_topic(client, topic, (const uint8_t *)"{\"n\":1}", 7, true, WAIT_MS));
    check(enroute_publish_topic(client, topic, (const uint8_t *)"{\"n\":2}", 7, true, WAIT_MS));
    enroute_event *first = next(jobs);
    /* A refused delay leaves the event unsettled. */
    if (enroute_nack_delay(first, "", -1) == ENROUTE_OK || enroute_nack_delay(first, "", INT64_MAX) == ENROUTE_OK) {
        exit(1);
    }
    double rejected_at = seconds();
    check(enroute_nack_delay(first, "busy", 300));
    enroute_event *second = next(jobs);
    bool has_waited = seconds() - rejected_at >= 0.25;
    check(enroute_nack_dead_letter(second, "invalid"));
    enroute_event *third = next(jobs);
    check(enroute_ack(third, WAIT_MS));
    enroute_event *letter = next_plain();
    sscanf(member(letter, "\"enroute.reason\":"), "\"%15[^\"]", reason);
    printf("{\"step\":\"retry\",\"topic\":\"%s\",\"received\":[%d,%d,%d],\"has_waited\":%s,\"reason\":\"%s\"}\n",
           enroute_event_topic(first), number(first), number(second), number(third), boolean(has_waited), reason);
    enroute_event_free(first);
    enroute_event_free(second);
    enroute_event_free(third);
    enroute_event_free(letter);
    enroute_consumer_close(jobs);
}

static int ascending(const void *a, const void *b) {
    return *(const int *)a - *(const int *)b;
}

static void group(const char *address) {
    enroute_client *other;
    enroute_consumer *members[2];
    Received received = {0};
    check(enroute_connect(address, false, &other));
    check(enroute_group(client, "resize", "kind = 'image'", 0, NULL, &members[0]));
    check(enroute_group(other, "resize", "kind = 'image'", 0, NULL, &members[1]));
    for (int n = 1; n <= 6; n++) {
        check(enroute_publish_document(client, numbered("image", n)));
    }
    for (int turn = 0; received.count < 6; turn = !turn) {
        enroute_event *image;
        enroute_code code = enroute_consumer_next(members[turn], POLL_MS, &image);
        if (code != ENROUTE_TIMEOUT) {
            check(code);
            check(enroute_ack(image, WAIT_MS));
            received.numbers[received.count++] = number(image);
            enroute_event_free(image);
        }
    }
    qsort(received.numbers, received.count, sizeof(int), ascending);
    report("group", &received);
    enroute_consumer_close(members[0]);
    enroute_consumer_close(members[1]);
    enroute_close(other);
}

static void *respond(void *unused) {
    enroute_event *request = next_plain();
    char symbol[16] = "", json[80];
    sscanf(member(request, "\"symbol\":"), "\"%15[^\"]", symbol);
    snprintf(json, sizeof json, "{\"symbol\":\"%s\",\"price\":42}", symbol);
    check(enroute_reply(client, request, json, NULL, 0, WAIT_MS));
    enroute_event_free(request);
    return unused;
}

static void request(void) {
    pthread_t responder;
    enroute_event *reply;
    check(enroute_subscribe(client, "quotes", "kind = 'quote'"));
    if (pthread_create(&responder, NULL, respond, NULL) != 0) {
        exit(1);
    }
    check(enroute_request(client, "{\"kind\":\"quote\",\"symbol\":\"ACME\"}", NULL, 0, WAIT_MS, &reply));
    pthread_join(responder, NULL);
    printf("{\"step\":\"request\",\"reply\":%s}\n", enroute_event_document(reply));
    enroute_event_free(reply);
}

static void failed_request(void) {
    enroute_event *reply;
    enroute_code code = enroute_request(client, "{\"kind\":\"unknown\"}", NULL, 0, WAIT_MS, &reply);
    printf("{\"step\":\"error\",\"kind\":\"%s\",\"has_hint\":%s}\n", code == ENROUTE_OK ? "" : enroute_error_kind(),
           boolean(*enroute_error_hint()));
}

int main(void) {
    const char *address = getenv("SCENARIO_BROKER");
    setvbuf(stdout, NULL, _IOLBF, BUFSIZ);
    check(enroute_connect(address, false, &client));
    filter();
    nested();
    traceparent();
    durable();
    nack();
    retry("tasks");
    retry("alerts");
    group(address);
    request();
    failed_request();
    enroute_close(client);
    return 0;
}
