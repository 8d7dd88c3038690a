# One end of a search for the path MTU below the tunnel. Goes after agent-base.pl.
#
# It sends UDP with DF to the tunnel's port, because routers forward that to a host, and no ICMP. WireGuard
# ignores such packets, and a raw socket gets a copy whether or not a tunnel has the port.
#
# Arguments: this text, role, the run's token (16 hex digits), own number, the tunnel's port, seconds after which
# it ends by itself.
# Input, a line each; its end ends the program:   send NUMBER HOST PORT SIZE...
# Output, each line after token and role:         ready    failed    came NUMBER SIZE
my (undef, $role, $token, $me, $port, $seconds) = @ARGV;
alarm $seconds;

sub report { syswrite STDOUT, join(' ', $token, $role, @_) . "\n" }

socket my $in, AF_INET, SOCK_RAW, 17 or report('failed'), exit;
# A busy host's own traffic would crowd the probes out of the socket. SO_ATTACH_FILTER (26) with: X = length of the
# IP header; A = the first four bytes after UDP's; if they are the token's, keep 128 bytes, else none.
my $filter = pack '(S C C L)*', 0xb1, 0, 0, 0,  0x40, 0, 0, 8,  0x15, 0, 1, unpack('N', $token),
    0x06, 0, 0, 128,  0x06, 0, 0, 0;
setsockopt $in, SOL_SOCKET, 26, pack 'S x![P] P', 5, $filter;
make_room($in);
nonblocking($in);
my %largest;
$read{ fileno $in } = sub {
    while (defined recv $in, my $packet, 128, 0) {
        my $header = 4 * (ord($packet) & 15);
        next if length $packet < $header + 8;
        my ($to, $data) = unpack "x$header x2 n x4 a*", $packet;
        my ($from, $size) = $data =~ /^$token (\d+) $me (\d+) / or next;
        report('came', $from, $largest{$from} = $size) if $to == $port and $size > ($largest{$from} // 0);
    }
};

socket my $out, AF_INET, SOCK_DGRAM, 0;
setsockopt $out, 0, 10, 2;                         # IP_MTU_DISCOVER, IP_PMTUDISC_DO: never fragment

sub send_probes {
    my (undef, $to, $host, $at, @sizes) = @_;
    my $address = inet_aton($host) or return;
    # Three times, and apart, so that loss does not look like a limit.
    for my $delay (0, 0.05, 0.15) {
        after($delay, sub {
            send $out, pack('A' . ($_ - 28), "$token $me $to $_ "), 0, pack_sockaddr_in($at, $address) for @sizes;
        });
    }
}

report('ready');
run(\&send_probes, sub { }, sub { 0 });
