/* Lists the working directory as the readdir of a 32-bit libc does, and seeks back into each reply. Needs no libc. */
struct entry { unsigned long long ino, offset; unsigned short length; char type, name[]; };
enum { EXIT = 1, WRITE = 4, OPEN = 5, LSEEK = 19, GETDENTS64 = 220, EOVERFLOW = 75 };

static int call(int number, long a, long b, long c) {
    __asm__ volatile("int $0x80" : "+a"(number) : "b"(a), "c"(b), "d"(c) : "memory");
    return number;
}

void _start() {
    static char reply[8192];
    int dir = call(OPEN, (long)".", 0, 0), size;
    while ((size = call(GETDENTS64, dir, (long)reply, sizeof reply)) > 0) {
        struct entry *entry = 0;
        for (int at = 0; at < size / 2; at += entry->length) {
            entry = (struct entry *)(reply + at);
            if (entry->offset >> 31 || entry->ino >> 32) call(EXIT, EOVERFLOW, 0, 0);
            int length = 0;
            while (entry->name[length]) length++;
            entry->name[length] = '\n';
            call(WRITE, 1, (long)entry->name, length + 1);
        }
        call(LSEEK, dir, entry->offset, 0);
    }
    call(EXIT, -size, 0, 0);
}
