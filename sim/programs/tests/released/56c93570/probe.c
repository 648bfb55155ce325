// Prints its arguments, its user, its directory and the file /note. With the argument `serve` it then waits.
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int main(int count, char **words) {
    char directory[64] = "", note[64] = "";
    getcwd(directory, sizeof directory);
    FILE *file = fopen("/note", "r");
    if (file) fscanf(file, "%63s", note);

    for (int i = 1; i < count; i++) printf("%s ", words[i]);
    printf("as %d:%d in %s with %s\n", getuid(), getgid(), directory, note);
    fflush(stdout);

    while (count > 1 && strcmp(words[1], "serve") == 0) pause();
    return 0;
}
