// Debian 12's static libgcc and libstdc++ each call one function that glibc 2.34 lacks. compile.sh
// links these two in their place. They are hidden, so that shared libraries keep those of glibc.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <link.h>
#include <stdint.h>
#include <stdlib.h>
#include <unistd.h>

#define HIDDEN __attribute__((visibility("hidden")))

// For std::random_device. glibc has it since 2.36, and aborts too if the kernel refuses.
HIDDEN uint32_t arc4random(void) {
    uint32_t number;
    if (getentropy(&number, sizeof number) != 0)
        abort();
    return number;
}

struct search {
    uintptr_t address;
    void *unwind_table;
};

// Returns 1, which ends the search, if this program or library contains the address.
static int search_object(struct dl_phdr_info *object, size_t size, void *data) {
    (void)size;
    struct search *search = data;
    int contains_address = 0;
    void *unwind_table = NULL;

    for (int at = 0; at < object->dlpi_phnum; at++) {
        const ElfW(Phdr) *segment = &object->dlpi_phdr[at];
        uintptr_t start = object->dlpi_addr + segment->p_vaddr;
        if (segment->p_type == PT_LOAD && start <= search->address && search->address < start + segment->p_memsz)
            contains_address = 1;
        if (segment->p_type == PT_GNU_EH_FRAME)
            unwind_table = (void *)start;
    }

    if (contains_address)
        search->unwind_table = unwind_table;
    return contains_address;
}

// For panics, exceptions and backtraces. glibc has it since 2.35. On amd64 and arm64, libgcc uses
// only the unwind table of the result.
HIDDEN int _dl_find_object(void *address, struct dl_find_object *result) {
    struct search search = {.address = (uintptr_t)address};
    if (!dl_iterate_phdr(search_object, &search))
        return -1;
    *result = (struct dl_find_object){.dlfo_eh_frame = search.unwind_table};
    return 0;
}
