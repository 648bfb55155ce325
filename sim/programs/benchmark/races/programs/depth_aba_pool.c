// A lock-free pool has the ABA problem. One thread must stop in `take` while the other takes two buffers and returns
// the first, and must go on before the other returns the second.
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

// The head is an index plus a multiple of TAG. Only the twin changes the tag.
enum { BUFFERS = 3, END = BUFFERS, TAG = 256 };

static atomic_int head, next[BUFFERS] = {1, 2, END};
static bool fixed;

static bool replace_head(int old, int index) {
    int tag = fixed ? old / TAG + 1 : 0; // race
    return atomic_compare_exchange_strong(&head, &old, tag * TAG + index); // race
}

static int take(void) {
    for (;;) {
        int old = head; // race
        int successor = next[old % TAG]; // race
        if (replace_head(old, successor)) return old % TAG; // race
    }
}

static void give(int buffer) {
    for (;;) {
        int old = head; // race
        next[buffer] = old % TAG; // race
        if (replace_head(old, buffer)) return; // race
    }
}

static void *use_one(void *unused) {
    give(take()); // race
    return unused;
}

static void *use_two(void *unused) {
    int first = take(); // race
    int second = take(); // race
    give(first); // race
    give(second); // race
    return unused;
}

int main(void) {
    fixed = getenv("FIXED") != NULL;

    pthread_t threads[2];
    pthread_create(&threads[0], NULL, use_one, NULL);
    pthread_create(&threads[1], NULL, use_two, NULL);
    for (int i = 0; i < 2; i++) pthread_join(threads[i], NULL);

    int length = 0;
    for (int buffer = head % TAG; buffer != END && length <= BUFFERS; buffer = next[buffer]) length++;
    if (length != BUFFERS) {
        puts("RACE: the list of free buffers is corrupt");
        return 1;
    }
    return 0;
}
