// The name server of the simulation. These cases have no counterpart on the real kernel.

#include <arpa/nameser.h>
#include <resolv.h>

typedef struct {
    union {
        HEADER header;
        unsigned char bytes[2048];
    };
    int length;
} DnsMessage;

static DnsMessage dns_query(const char *name, int type) {
    DnsMessage query;
    query.length = res_mkquery(ns_o_query, name, ns_c_in, type, NULL, 0, NULL, query.bytes, sizeof query.bytes);
    CHECK(query.length > 0);
    return query;
}

// Announces a buffer of 2,048 bytes.
static DnsMessage with_edns(DnsMessage query, int version) {
    unsigned char option[] = {0, 0, ns_t_opt, 8, 0, 0, version, 0, 0, 0, 0};
    memcpy(query.bytes + query.length, option, sizeof option);
    query.length += sizeof option;
    query.header.arcount = htons(1);
    return query;
}

static int name_server_socket(int kind) {
    int fd = connected_to(address_of("127.0.0.1", "53"), kind);
    CHECK(fd >= 0);
    return fd;
}

// Returns the reply to a datagram, which must have arrived at once. Without one, the length is -1.
static DnsMessage exchange_datagram(DnsMessage query) {
    DnsMessage reply;
    int fd = name_server_socket(SOCK_DGRAM);
    CHECK(send(fd, query.bytes, query.length, 0) == query.length);
    reply.length = recv(fd, reply.bytes, sizeof reply.bytes, MSG_DONTWAIT);
    CHECK(reply.length > 0 ? reply.header.qr && reply.header.id == query.header.id : errno == EAGAIN);
    close(fd);
    return reply;
}

static int is_reply(DnsMessage reply, int code, int answers) {
    return reply.length > 0 && reply.header.rcode == code && ntohs(reply.header.ancount) == answers;
}

static int holds_bytes(DnsMessage message, const char *bytes, int length) {
    return memmem(message.bytes, message.length, bytes, length) != NULL;
}

static void check_records(void) {
    DnsMessage reply = exchange_datagram(dns_query("cLiEnT", ns_t_a));
    CHECK(is_reply(reply, ns_r_noerror, 1) && holds_bytes(reply, "\6cLiEnT", 8) && holds_bytes(reply, "\12\0\0\1", 4));

    reply = exchange_datagram(dns_query("2.0.0.10.in-addr.arpa", ns_t_ptr));
    CHECK(is_reply(reply, ns_r_noerror, 1) && holds_bytes(reply, "\5peer1", 7));

    CHECK(is_reply(exchange_datagram(dns_query("client", ns_t_aaaa)), ns_r_noerror, 0));
    CHECK(is_reply(exchange_datagram(dns_query("elsewhere.example", ns_t_a)), ns_r_nxdomain, 0));
}

// The role `peer` has 32 nodes, whose addresses do not fit in 512 bytes.
static void check_sizes(void) {
    DnsMessage query = dns_query("peer", ns_t_a);
    CHECK(exchange_datagram(query).header.tc);

    DnsMessage reply = exchange_datagram(with_edns(query, 0));
    CHECK(is_reply(reply, ns_r_noerror, 32) && ntohs(reply.header.arcount) == 1);

    // The upper bits of the code, which is 16, are in the option.
    reply = exchange_datagram(with_edns(query, 1));
    CHECK(is_reply(reply, ns_r_noerror, 0) && reply.bytes[reply.length - 6] == 1);

    // The resolver of the C library finds the server in resolv.conf, and repeats a truncated query over TCP.
    reply.length = res_query("peer", ns_c_in, ns_t_a, reply.bytes, sizeof reply.bytes);
    CHECK(is_reply(reply, ns_r_noerror, 32));
}

static void check_streams(void) {
    DnsMessage query = dns_query("client", ns_t_a);
    unsigned char length[] = {0, query.length};
    int fd = name_server_socket(SOCK_STREAM);

    // Two queries arrive in pieces, and the end of the stream follows them at once.
    for (int count = 0; count < 2; count++) {
        CHECK(write(fd, length, 1) == 1 && usleep(1000) == 0 && write(fd, length + 1, 1) == 1);
        CHECK(write(fd, query.bytes, query.length) == query.length);
    }
    CHECK(shutdown(fd, SHUT_WR) == 0);
    for (int count = 0; count < 2; count++) {
        DnsMessage reply;
        CHECK(recv(fd, length, 2, MSG_WAITALL) == 2);
        reply.length = recv(fd, reply.bytes, length[1], MSG_WAITALL);
        CHECK(is_reply(reply, ns_r_noerror, 1));
    }
    CHECK(reads(fd, ""));

    // An empty message closes the stream.
    fd = name_server_socket(SOCK_STREAM);
    CHECK(write(fd, "\0\0", 2) == 2 && reads(fd, ""));
    FAILS(connected_to(address_of("127.0.0.1", "0"), SOCK_STREAM), ECONNREFUSED);
}

static void check_malformed_queries(void) {
    DnsMessage query = with_edns(dns_query("client", ns_t_a), 0);
    for (DnsMessage cut = query; --cut.length >= 0;) {
        DnsMessage reply = exchange_datagram(cut);
        CHECK(cut.length < NS_HFIXEDSZ ? reply.length == -1 : is_reply(reply, ns_r_formerr, 0));
    }

    // The name points to itself.
    DnsMessage changed = query;
    memcpy(changed.bytes + NS_HFIXEDSZ, "\300\14", 2);
    CHECK(is_reply(exchange_datagram(changed), ns_r_formerr, 0));

    changed = query;
    changed.header.opcode = ns_o_update;
    CHECK(is_reply(exchange_datagram(changed), ns_r_notimpl, 0));
    CHECK(exchange_datagram(exchange_datagram(query)).length == -1);
}

static void check_own_server(void) {
    int datagrams = bound_to(address_of("0.0.0.0", "53"), SOCK_DGRAM);
    DnsMessage query = dns_query("client", ns_t_a);
    CHECK(exchange_datagram(query).length == -1);
    CHECK(recv(datagrams, query.bytes, sizeof query.bytes, MSG_DONTWAIT) == query.length);

    int listener = bound_to(address_of("0.0.0.0", "53"), SOCK_STREAM);
    CHECK(listen(listener, 1) == 0);
    int client = name_server_socket(SOCK_STREAM);
    CHECK(write(accept(listener, NULL, NULL), "!", 1) == 1 && reads(client, "!"));
}

CASE(name_server) {
    check_records();
    check_sizes();
    check_streams();
    check_malformed_queries();
    check_own_server();
}

CASE(bystander) {}
