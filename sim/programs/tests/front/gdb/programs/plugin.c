// The library that `tour.c` loads.
__thread int plugin_number;

int store(int number) {
    plugin_number = number;
    return number;
}
