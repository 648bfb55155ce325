// Names that are not UTF-8.

CASE(names_are_any_bytes) {
    // The last of these is UTF-8, and the one before it is a part of that.
    const char *names[] = {"a\xe4", "\xff\x80", "\xc3", "\xc3\xa4"};
    start_inotify();
    CHECK(watch(".", IN_CREATE) == 1);

    for (size_t index = 0; index < sizeof names / sizeof *names; index++) {
        const char *name = names[index];
        char text[PATH_MAX] = "", event[32];
        sprintf(event, "1:create/:%s", name);
        CAUSES(mkdir(name, 0777), event);

        struct dirent **entries;
        CHECK(chdir(name) == 0 && getcwd(text, sizeof text) && strcmp(strrchr(text, '/') + 1, name) == 0);
        CHECK(symlink(name, name) == 0 && scandir(".", &entries, NULL, alphasort) == 3);
        CHECK(strcmp(entries[2]->d_name, name) == 0);

        struct stat status;
        CHECK(lstat(name, &status) == 0 && status.st_size == strlen(name));
        CHECK(readlink(name, text, sizeof text) == strlen(name) && memcmp(text, name, strlen(name)) == 0);
        CHECK(unlink(name) == 0 && chdir("..") == 0);
    }
}
