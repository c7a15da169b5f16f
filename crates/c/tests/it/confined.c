/* Prints the warnings of an embedded node whose invitation permits only n > 0. The argument is its settings. */
#include "enroute.h"
#include <assert.h>
#include <stdio.h>

int main(int count, char **arguments) {
    enroute_node *node;
    enroute_client *client;
    enroute_publisher *publisher;
    assert(count == 2 && enroute_node_start(arguments[1], &node) == ENROUTE_OK);
    assert(enroute_node_client(node, &client) == ENROUTE_OK);
    assert(enroute_publish(client, "{\"n\":-1}", NULL, 0) == ENROUTE_OK);
    puts(enroute_warning());
    assert(enroute_publish_durable(client, "{\"n\":1}", NULL, 0, 60000) == ENROUTE_OK);
    puts(enroute_warning());
    assert(enroute_publisher_open(client, "meter", &publisher) == ENROUTE_OK);
    assert(enroute_publisher_publish(publisher, "{\"n\":-1}", NULL, 0, 60000) == ENROUTE_OK);
    puts(enroute_warning());
    enroute_publisher_close(publisher);
    enroute_close(client);
    enroute_node_stop(node);
    return 0;
}
