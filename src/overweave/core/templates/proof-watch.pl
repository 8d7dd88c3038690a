# Watches what this host sends to the others while an encrypted overlay is tested: counts the encrypted packets,
# and tells what others on the way could read. Goes behind agent-base.pl.
#
# Arguments: this text, role, the run's token, seconds after which it ends by itself, UDP port of VXLAN, VNIs of the
# network ("4097,4098", or "-" for all), UDP port and name of the tunnel's interface ("0 -" where the engines encrypt
# with ESP), addresses of the other hosts.
# Input: "end"; its end ends the program, too. Output, each line behind token and role:
#   ready    failed WHY    sent IN-CLEAR ENCRYPTED    bye
#   saw HOST gossip MESSAGE-TYPE    saw HOST vxlan VNI ip FROM TO PROTOCOL PORT
#   saw HOST vxlan VNI arp FROM TO  saw HOST vxlan VNI type ETHERTYPE
my (undef, $role, $token, $seconds, $port, $vnis, $tunnel, $interface, @others) = @ARGV;
alarm $seconds;
my ($AF_PACKET, $ETH_P_ALL, $SO_ATTACH_FILTER, $SOL_PACKET, $PACKET_STATISTICS) = (17, 3, 26, 263, 6);
my ($OUTGOING, $IPV4, $TCP, $UDP, $ESP, $GOSSIP, $ENOUGH) = (4, 0x800, 6, 17, 50, 7946, 20);
my (%told, $readable);
my $ipv6 = grep { /:/ } @others;                   # all are of one family

sub report { syswrite STDOUT, join(' ', $token, $role, @_) . "\n" }

# --- filters for the kernel, which alone can keep up with a busy host: each part lets a packet go on or drops it

sub load   { [ 0x20, 0, 0, 0xfffff000 + $_[0] ] }                      # what the kernel knows besides the bytes
sub word   { [ 0x20, 0, 0, $_[0] ] }
sub byte   { [ 0x30, 0, 0, $_[0] ] }
sub one_of { my $left = 2 * @_ + 1; ((map { $left -= 2; ([ 0x15, 0, 1, $_ ], [ 5, 0, 0, $left ]) } @_), [ 6, 0, 0, 0 ]) }
sub none_of { map { ([ 0x15, 0, 1, $_ ], [ 6, 0, 0, 0 ]) } @_ }
# Only the first fragment of a packet has ports: the bytes of a later one may look like any.
# Fragments of IPv6 have a header of their own, so none of them counts as UDP, TCP or ESP.
sub first_fragment { $ipv6 ? () : ([ 0x28, 0, 0, 6 ], [ 0x54, 0, 0, 0x1fff ], one_of(0)) }
sub behind_ip {                                    # 2 or 4 bytes at an offset
    ($ipv6 ? [ 1, 0, 0, 40 ] : [ 0xb1, 0, 0, 0 ], [ $_[0] == 4 ? 0x40 : 0x48, 0, 0, $_[1] ]);
}
my $protocol_at = $ipv6 ? 6 : 9;
sub protocol { (byte($protocol_at), one_of(@_)) }
sub header_length { $ipv6 ? 40 : 4 * (ord($_[0]) & 15) }

# A packet in a VLAN, and one that goes through a bond or bridge, passes two interfaces: the first one counts.
my @second = map { /^(\d+)/ } grep { /^\d+: \Q$interface\E[:\@]/ or / (?!vrf)\w+_slave / } qx(ip -o -d link 2>/dev/null);
my @leaves = (load(4), one_of($OUTGOING), load(0), one_of($ipv6 ? 0x86dd : $IPV4), load(48), one_of(0), load(8),
    none_of(@second));
# Of an IPv6 address the last four bytes: all sixteen of hundreds of hosts don't fit into a filter.
my @to_others = (word($ipv6 ? 36 : 16),
    one_of(map { $ipv6 ? unpack 'x12 N', Socket::inet_pton(Socket::AF_INET6(), $_) : unpack 'N', inet_aton($_) } @others));

sub watch {
    my @filter = (@leaves, first_fragment(), @_, [ 6, 0, 0, 0x40000 ]);
    my $code = join '', map { pack 'S C C L', @$_ } @filter;
    # It gets packets only from the bind on: none comes unfiltered.
    my $s;
    socket $s, $AF_PACKET, SOCK_DGRAM, 0
        and setsockopt $s, SOL_SOCKET, $SO_ATTACH_FILTER, pack 'S x![L!] P', scalar @filter, $code
        and bind $s, pack 'S n l S C C x8', $AF_PACKET, $ETH_P_ALL, 0, 0, 0, 0
        or do { report('failed', "no packet socket: $!"); exit };
    nonblocking($s);
    return $s;
}

# The kernel counts what passed the filter, also what nobody reads.
sub passed { unpack 'L', getsockopt($_[0], $SOL_PACKET, $PACKET_STATISTICS) // "\0" x 8 }

my $encrypted = $tunnel
    # WireGuard's packets with data: those of a handshake prove nothing.
    ? watch(protocol($UDP), behind_ip(2, 0), one_of($tunnel), behind_ip(4, 8), one_of(0x04000000))
    : watch(@to_others, protocol($ESP));
my @of_network = $vnis eq '-' ? ()
    : (behind_ip(4, 12), [ 0x54, 0, 0, 0xffffff00 ], one_of(map { $_ << 8 } split /,/, $vnis));
my $vxlan  = watch(@to_others, protocol($UDP), behind_ip(2, 2), one_of($port), @of_network);
my $gossip = watch(@to_others, protocol($TCP, $UDP), behind_ip(2, 2), one_of($GOSSIP));

# --- what is in a packet

sub saw {
    my ($packet, @what) = @_;
    my $to = $ipv6 ? Socket::inet_ntop(Socket::AF_INET6(), substr $packet, 24, 16) : inet_ntoa(substr $packet, 16, 4);
    my $line = join ' ', $to, @what;
    report('saw', $line) if keys %told < $ENOUGH and !$told{$line}++;
}

sub frame {                                        # of Ethernet, in a VXLAN packet
    my $packet = shift;
    my $at = header_length($packet) + 16;
    return if length $packet < $at + 14;
    my ($vni, $type) = (unpack("x$at X4 N", $packet) >> 8, unpack "x$at x12 n", $packet);
    my $inner = substr $packet, $at + 14;
    my @ends = map { length $inner >= $_ + 4 ? inet_ntoa(substr $inner, $_, 4) : '0.0.0.0' }
        $type == 0x806 ? (14, 24) : (12, 16);
    return ('vxlan', $vni, 'arp', @ends) if $type == 0x806;
    return ('vxlan', $vni, 'type', sprintf '%04x', $type) if $type != $IPV4 or length $inner < 20;
    my ($protocol, $header) = (ord(substr $inner, 9), 4 * (ord($inner) & 15));
    my $has_ports = ($protocol == $TCP || $protocol == $UDP) && length $inner >= $header + 4;
    return ('vxlan', $vni, 'ip', @ends, $protocol, $has_ports ? unpack("x$header x2 n", $inner) : 0);
}

# A message of memberlist begins with its type and a map, whose first key is a word. Some have a checksum before
# that. An encrypted one begins with 0 or 1 and random bytes (UDP), or with type 10 (TCP).
sub message {
    my $packet = shift;
    my $header = header_length($packet);
    my $udp = ord(substr $packet, $protocol_at) == $UDP;
    my $at = $header + ($udp ? 8 : 4 * (ord(substr($packet, $header + 12, 1) || "\0") >> 4));
    return if length $packet <= $at;
    my $data = substr $packet, $at;
    $data =~ s/^\x0c....//s;
    my $type = ord $data;
    return $type if $udp and $type > 1 and $type < 14 and $type != 10;
    return $type if $data =~ /^[\x00-\x09\x0b-\x0d][\x80-\x8f][\xa2-\xbf][A-Z][A-Za-z]/;
    return;
}

sub each_packet {
    my ($s, $do) = @_;
    for (1 .. 1000) {
        return unless defined recv $s, my $packet, 2048, 0;
        $do->($packet) if length $packet >= 20;
    }
}

my %look = (
    fileno $vxlan => sub {
        each_packet($vxlan, sub { saw($_[0], frame($_[0])) });
        delete $read{ fileno $vxlan } if keys %told >= $ENOUGH;        # they are still counted
    },
    fileno $gossip => sub {
        each_packet($gossip, sub {
            my $type = message($_[0]) // return;
            $readable++;
            saw($_[0], 'gossip', $type);
        });
    },
);
%read = (%read, %look);
report('ready');
run(sub {
    return unless $_[0] eq 'end';
    $_->() for values %look;
    report('sent', passed($vxlan) + ($readable // 0), passed($encrypted));
    report('bye');
}, sub { }, sub { 0 });
