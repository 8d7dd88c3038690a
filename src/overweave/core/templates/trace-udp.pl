# Sends empty datagrams to a port, or sees them arrive there. Goes after agent-base.pl.
# Arguments: this text, role (send or watch), token, the other end's address, the port.
# Output, after the token:   ready    arrived    refused    bye
my (undef, $role, $token, $peer, $port) = @ARGV;
alarm 30;

sub report { syswrite STDOUT, "$token $_[0]\n" }

if ($role eq 'send') {
    socket my $s, AF_INET, SOCK_DGRAM, 0 or exit 1;
    if (connect $s, pack_sockaddr_in($port, inet_aton($peer))) {
        for (1 .. 3) {
            send $s, '', 0;
            vec(my $in = '', fileno $s, 1) = 1;
            next unless select($in, undef, undef, 0.3) > 0;
            report('refused') if !defined recv($s, my $answer, 1, 0) and $!{ECONNREFUSED};
            last;
        }
    }
    report('bye');
    exit;
}

socket my $raw, AF_INET, SOCK_RAW, 17 or exit 1;
my @filter = (
    [ 0xb1, 0, 0, 0 ], [ 0x40, 0, 0, 2 ], [ 0x15, 0, 3, $port << 16 | 8 ],    # this port and no data, or drop
    [ 0x20, 0, 0, 12 ], [ 0x15, 0, 1, unpack 'N', inet_aton($peer) ],         # from the peer, or drop
    [ 0x06, 0, 0, 100 ], [ 0x06, 0, 0, 0 ],
);
my $code = join '', map { pack 'S C C L', @$_ } @filter;
setsockopt $raw, SOL_SOCKET, 26, pack 'S x![L!] P', scalar @filter, $code or exit 1;    # SO_ATTACH_FILTER
nonblocking($raw);
1 while defined recv $raw, my $before_the_filter, 100, 0;
$read{ fileno $raw } = sub { report('arrived'); exit };
report('ready');
run(sub { }, sub { }, sub { 0 });
