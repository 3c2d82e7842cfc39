/*
 * The first program of the image, which has no shell. Older images of etcd take flags after the
 * image's name, and newer ones a whole command such as "/usr/local/bin/etcd --name a". This program
 * lets both forms work.
 */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int main(int argc, char **argv)
{
    if (argc < 2 || argv[1][0] == '-' || strcmp(argv[1], "gateway") == 0 ||
        strcmp(argv[1], "grpc-proxy") == 0)
        argv[0] = "conclave";
    else
        argv++;
    execvp(argv[0], argv);
    perror(argv[0]);
    return 127;
}
