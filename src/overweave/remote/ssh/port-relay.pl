# Connects to a TCP port, and prints the mark. If it can't, it prints why.
my ($mark, $name, $port, $server) = @ARGV;
sub fail { print "@_\n"; exit 1 }
$SIG{ALRM} = sub { fail('no answer') };
alarm 8;
my $address = gethostbyname $name or fail('it has no IPv4 address');
# By Linux's numbers of AF_INET and SOCK_STREAM, as in engine-relay.pl.
socket($server, 2, 1, 0) && connect $server, pack 'S n a4 x8', 2, $port, $address or fail($!);
alarm 0;
$| = 1;
print "$mark\n";
