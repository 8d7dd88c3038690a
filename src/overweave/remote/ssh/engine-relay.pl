# Connects to the socket at a path. If it can't, it becomes the program that the other words name.
my ($path, $server) = shift;
# By Linux's numbers of AF_UNIX and SOCK_STREAM: Socket.pm takes three times as long to load as this to start.
socket($server, 1, 1, 0) && connect $server, pack 'S a108', 1, $path or exec @ARGV or exit 127;
