# Resolves names, and knocks: sends the first packet of TCP connections. The kernel resets each when the answer
# comes, so no program ever accepts one. Goes behind agent-base.pl.
# Arguments: this text, role, token. Input: "name NAME", "knock NUMBER ADDRESS PORT", then "go".
# NUMBER is the packet's sequence number, which no translation of addresses changes. Output, behind the token:
#   name NAME ADDRESS...      answer NUMBER open|closed FROM      failed WHY      bye
my (undef, undef, $token) = @ARGV;
alarm 60;
$SIG{PIPE} = 'IGNORE';
my (@names, @knocks);
my ($SYN, $RST, $ACK, $SO_RCVTIMEO, $SO_SNDTIMEO) = (2, 4, 16, Socket::SO_RCVTIMEO(), Socket::SO_SNDTIMEO());
my $AT_ONCE = 200;                                 # each holds a port, and a process may have 1024 files

sub report { syswrite STDOUT, join(' ', $token, @_) . "\n" }
sub fail { report('failed', "$_[0]: $!"); exit }

sub resolve {                                      # by TCP: a datagram has room for 30 addresses
    my $question = join('', map { pack 'C/a', $_ } split /\./, shift) . pack 'C n n', 0, 1, 1;
    socket my $s, AF_INET, SOCK_STREAM, 0 or fail('no socket');
    setsockopt $s, SOL_SOCKET, $_, pack 'l!l!', 5, 0 for $SO_RCVTIMEO, $SO_SNDTIMEO;
    connect $s, pack_sockaddr_in(53, inet_aton('127.0.0.11')) or return;
    syswrite $s, pack 'n/a', pack('n6', 1, 0, 1, 0, 0, 0) . $question;
    my ($size, $answer, @addresses);
    read $s, $size, 2 and read $s, $answer, unpack 'n', $size or return;
    my $rest = substr $answer, 12 + length $question;
    for (1 .. unpack 'x6 n', $answer) {
        $rest =~ s/^[^\0\xc0-\xff]*(?:\0|..)//s or last;
        (my ($type, $data), $rest) = unpack 'n x6 n/a a*', $rest;
        push @addresses, inet_ntoa($data) if $type == 1 and length $data == 4;
    }
    return @addresses;
}

sub prepare {
    my ($number, $address, $port) = @_;
    my $to = inet_aton($address);
    socket my $route, AF_INET, SOCK_DGRAM, 0 or fail('no socket');
    connect $route, pack_sockaddr_in($port, $to) or return;
    my (undef, $from) = unpack_sockaddr_in(getsockname $route);
    # A port that is bound belongs to no real connection, which the knock would disturb.
    socket my $held, AF_INET, SOCK_STREAM, 0 or fail('no socket');
    bind $held, pack_sockaddr_in(0, $from) or fail('no free port');
    my ($own) = unpack_sockaddr_in(getsockname $held);
    my $packet = pack 'n n N N C C n n n C C n', $own, $port, $number, 0, 6 << 4, $SYN, 8192, 0, 0, 2, 4, 1200;
    substr($packet, 16, 2) = pack 'n', checksum($from . $to . pack('n n', 6, length $packet) . $packet);
    return $number => { packet => $packet, to => $to, from => inet_ntoa($from), held => $held };
}

sub listen_for {
    my ($raw, $waiting, $seconds) = @_;
    my $end = now() + $seconds;
    while (%$waiting and (my $left = $end - now()) > 0) {
        vec(my $in = '', fileno $raw, 1) = 1;
        next unless select($in, undef, undef, $left) > 0 and defined recv $raw, my $packet, 100, 0;
        my ($next, $flags) = unpack 'x' . 4 * (ord($packet) & 15) . ' x8 N x C', $packet;
        next unless $flags & $ACK and $flags & ($SYN | $RST);
        my $knock = delete $waiting->{ $next - 1 } or next;
        report('answer', $next - 1, $flags & $SYN ? 'open' : 'closed', $knock->{from});
    }
}

while (1) {
    my ($what, @words) = split ' ', <STDIN> // exit;
    last if $what eq 'go';
    $what eq 'name' ? push @names, @words : push @knocks, \@words;
}
report('name', $_, resolve($_)) for @names;
socket my $raw, AF_INET, SOCK_RAW, IPPROTO_TCP or fail('no raw socket');
# Only SYN and RST, or a busy host would send all of its traffic through here.
my $code = join '', map { pack 'S C C L', @$_ }
    [ 0xb1, 0, 0, 0 ], [ 0x50, 0, 0, 13 ], [ 0x45, 0, 1, $SYN | $RST ], [ 0x06, 0, 0, 100 ], [ 0x06, 0, 0, 0 ];
setsockopt $raw, SOL_SOCKET, 26, pack 'S x![L!] P', 5, $code;    # SO_ATTACH_FILTER
make_room($raw);
nonblocking($raw);
while (my @some = splice @knocks, 0, $AT_ONCE) {
    my %waiting = map { prepare(@$_) } @some;
    for (1 .. 3) {
        send $raw, $_->{packet}, 0, pack_sockaddr_in(0, $_->{to}) for @waiting{ sort keys %waiting };
        listen_for($raw, \%waiting, 0.8);
    }
}
report('bye');
