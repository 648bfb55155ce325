// A key-value store over HTTP that never fsyncs. Its node `web` forwards each request to `db`.
// The key `segfault` crashes `db`, and `deadlock` hangs it.
#include <stdio.h>
#include <string.h>

static pthread_mutex_t first, second;

static void *lock_forward(void *unused) {
    pthread_mutex_lock(&first);
    usleep(1000);
    pthread_mutex_lock(&second);
    return unused;
}

static void lock_backward(void) {
    pthread_mutex_lock(&second);
    usleep(1000);
    pthread_mutex_lock(&first);
}

static void save(const char *key, const char *value) {
    fprintf(stderr, "\033[32msaving\033[0m n1 <img src=x>\n");
    int file = open(key, O_WRONLY | O_CREAT, 0600);
    write(file, value, strlen(value));
    close(file);
}

static void execute(const char *request, char *reply) {
    char key[32] = "", value[32] = "";
    sscanf(request, "%*s /%31[a-z]/%31[0-9]", key, value);

    if (!strcmp(key, "segfault")) *(volatile int *) 8 = 1;
    if (!strcmp(key, "deadlock")) {
        pthread_create(&(pthread_t) {0}, NULL, lock_forward, NULL);
        lock_backward();
    }

    if (*value) save(key, value);
    else read(open(key, O_RDONLY), value, 31);
    sprintf(reply, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %zu\r\n\r\n%s", strlen(value), value);
}

static void forward(const char *request, char *reply) {
    int db = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(db, &(struct sockaddr_in) {AF_INET, htons(80), {inet_addr("10.0.0.1")}}, 16)) {
        strcpy(reply, "HTTP/1.1 503 Down\r\nConnection: close\r\nContent-Length: 10\r\n\r\ndb is gone");
    } else {
        write(db, request, strlen(request));
        read(db, reply, 511);
    }
    close(db);
}

int main(int count, char **words) {
    signal(SIGPIPE, SIG_IGN);
    for (int line = 0; line < 50; line++) fprintf(stderr, "loading module %d\n", line);

    int listener = socket(AF_INET, SOCK_STREAM, 0);
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int) {1}, sizeof(int));
    bind(listener, &(struct sockaddr_in) {AF_INET, htons(80)}, 16);
    listen(listener, 16);
    for (;;) {
        char request[512] = "", reply[512] = "";
        int client = accept(listener, NULL, NULL);
        read(client, request, 511);
        if (!strcmp(words[1], "db")) execute(request, reply);
        else forward(request, reply);
        write(client, reply, strlen(reply));
        close(client);
    }
}
