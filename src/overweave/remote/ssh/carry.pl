# The end of each relay: carries standard input to $server and back.
binmode $_ for *STDIN, *STDOUT, $server;    # PERL_UNICODE may have made them text
$SIG{PIPE} = 'IGNORE';
sub carry {
    my ($from, $to) = @_;
    while (sysread $from, my $data, 65536) {
        for (my $done = 0; $done < length $data;) { $done += syswrite($to, $data, 65536, $done) || return }
    }
}
# A process for each direction: either may wait for its reader while the other goes on.
my $up = fork // exit 1;
if (!$up) { carry(*STDIN, $server); shutdown $server, 1; exit }
carry($server, *STDOUT);
kill 'TERM', $up;
