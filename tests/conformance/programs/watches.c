// Arguments and output: test_watches.py.
#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <zookeeper/zookeeper.h>

static void print(zhandle_t *client, int type, int state, const char *path, void *context) {
  if (type != ZOO_SESSION_EVENT) printf("%d %s\n", type, path);
}

int main(int count, char **arguments) {
  setlinebuf(stdout);
  zhandle_t *client = zookeeper_init(arguments[1], print, 20000, NULL, NULL, 0);
  assert(zoo_exists(client, "/", 0, NULL) == ZOK);  // waits for the connection
  if (count > 3) zoo_add_auth(client, "digest", arguments[3], strlen(arguments[3]), NULL, NULL);
  const char *names[] = {"changed", "deleted", "same", "created", "absent", "grown", "shrunk", "childless"};
  for (int i = 0; i < 8; i++) {
    char path[200], data[8];
    int size = sizeof data;
    struct String_vector children;
    snprintf(path, sizeof path, "%s/%s", arguments[2], names[i]);
    if (i < 3) assert(zoo_get(client, path, 1, data, &size, NULL) == ZOK);
    else if (i < 5) assert(zoo_exists(client, path, 1, NULL) == ZNONODE);
    else assert(zoo_get_children(client, path, 1, &children) == ZOK);
  }
  puts("ready");
  getchar();
}
