# Sees which knocks (knock.pl) arrive in network namespaces, and from which address. Goes behind agent-base.pl.
# Arguments: this text, role, token, the upper 12 bits of the knocks' numbers, paths of namespaces.
# Input: a line ends it, and so does its end. Output, behind the token:
#   ready PATH      gone PATH      saw PATH NUMBER FROM      bye
my ($text, $role, $token, $mark, @paths) = @ARGV;
alarm 180;

sub report { syswrite STDOUT, join(' ', $token, @_) . "\n" }

if ($role ne 'inside') {                           # one ssh session for all tasks of a host
    my @children;
    for my $path (@paths) {
        open my $child, '|-', 'sh', '-c', 'nsenter "$@" || echo "$0"', "$token gone $path",
            "--net=$path", $^X, '-e', $text, '', 'inside', $token, $mark, $path or report('gone', $path);
        push @children, $child;
    }
    my $line = <STDIN>;
    close $_ for @children;
    report('bye');
    exit;
}

socket my $raw, AF_INET, SOCK_RAW, IPPROTO_TCP or exit 1;
my @filter = (
    [ 0xb1, 0, 0, 0 ], [ 0x50, 0, 0, 13 ], [ 0x15, 0, 4, 2 ],        # SYN alone, or drop
    [ 0x40, 0, 0, 4 ], [ 0x74, 0, 0, 20 ], [ 0x15, 0, 1, $mark ],    # one of our numbers, or drop
    [ 0x06, 0, 0, 100 ], [ 0x06, 0, 0, 0 ],
);
my $code = join '', map { pack 'S C C L', @$_ } @filter;
setsockopt $raw, SOL_SOCKET, 26, pack 'S x![L!] P', scalar @filter, $code;    # SO_ATTACH_FILTER
make_room($raw);
report('ready', @paths);
while (1) {
    my $in = '';
    vec($in, $_, 1) = 1 for fileno $raw, fileno STDIN;
    next unless select($in, undef, undef, undef) > 0;
    last unless vec $in, fileno $raw, 1;
    next unless defined recv $raw, my $packet, 100, 0;
    my $number = unpack 'x' . 4 * (ord($packet) & 15) . ' x4 N', $packet;
    report('saw', @paths, $number, inet_ntoa(substr $packet, 12, 4));
}
