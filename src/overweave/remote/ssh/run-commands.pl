# Runs commands one after the other, until its input ends. Loads no module, so that it starts fast.
# Arguments: a line to print when it is ready, and the most bytes of a command's output.
# A request: whether it needs the one before, the lengths of words and input, then the words, each ended by a NUL,
# then the input. If the one that it needs has failed, it does not run and gets no answer.
# An answer: the status as wait(2) gives it, the lengths of both outputs, then these. Numbers have 32 bits.
my ($ready, $limit) = @ARGV;
binmode $_ for *STDIN, *STDOUT;    # PERL_UNICODE may have made them text
$| = 1;
$0 = 'overweave-run';              # else `ps` shows all of this text

sub take {                         # a request that was cut off runs nothing
    my ($size, $data) = (shift, '');
    sysread STDIN, $data, $size - length $data, length $data or exit while length $data < $size;
    return $data;
}

sub make_pipe {
    pipe my $from, my $into or exit 1;
    binmode $_ for $from, $into;
    return ($from, $into);
}

sub run {
    my ($input, @words) = @_;
    my ($its_in, $in, $out, $its_out, $err, $its_err) = map { make_pipe() } 1 .. 3;
    my $pid = fork // return (126 << 8, '', "fork: $!\n");
    if (!$pid) {
        open STDIN, '<&', $its_in and open STDOUT, '>&', $its_out and open STDERR, '>&', $its_err or exit 126;
        setpgrp;                   # a signal to its group must not end this program
        exec { $words[0] } @words;
        my $missing = $! == 2;
        print STDERR "$words[0]: ", $missing ? 'not found' : $!, "\n";
        exit($missing ? 127 : 126);
    }
    close $_ for $its_in, $its_out, $its_err;
    local $SIG{PIPE} = 'IGNORE';
    my @from = ($out, $err);
    my ($sent, @said) = (0, '', '');
    while (1) {
        if ($in and $sent >= length $input) { close $in; undef $in }
        my @open = grep { $from[$_] } 0, 1;
        last unless @open or $in;
        my ($readable, $writable) = ('', '');
        vec($readable, fileno $from[$_], 1) = 1 for @open;
        vec($writable, fileno $in, 1) = 1 if $in;
        select($readable, $writable, undef, undef) > 0 or next;
        # A pipe that is ready takes so many bytes without waiting.
        $sent += syswrite($in, $input, 4096, $sent) // length $input if $in and vec $writable, fileno $in, 1;
        for (grep { vec $readable, fileno $from[$_], 1 } @open) {
            sysread $from[$_], $said[$_], 65536, length $said[$_] or undef $from[$_];
        }
        return (0, @said) if length($said[0]) + length($said[1]) > $limit;
    }
    waitpid $pid, 0;
    return ($?, @said);
}

print "$ready\n";
my $failed;
while (1) {
    my ($follows, @sizes) = unpack 'N N N', take(12);
    my ($words, $input) = map { take($_) } @sizes;
    next if $follows and $failed;
    my ($status, $out, $err) = run($input, $words =~ /([^\0]*)\0/g);
    $failed = $status || length($out) + length($err) > $limit;
    # If nobody listens, the run is over, and the host may be taking its changes back.
    print pack('N N N', $status, length $out, length $err), $out, $err or exit 1;
}
