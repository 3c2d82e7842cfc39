/*
 * The JSON form of protocol buffers messages (proto3 JSON mapping), driven by protobuf-c's
 * descriptors: proto names, 64-bit integers as strings, base64 bytes, enums by name, fields at
 * their default left out. Read more loosely: lowerCamelCase names too, numbers as numbers or
 * strings (whole ones in any notation), enums by name or number, either base64 alphabet, with or
 * without padding and line breaks; unknown names are ignored. What could mean two things is refused:
 * a field that is there twice, and two fields of one oneof; null is as if the field was not there.
 *
 * Both ways go from text to wire directly, without a tree of objects: the memory and time that a
 * message takes grow with its bytes, whatever is in it.
 */
#ifndef CONCLAVE_JSON_JSON_CODEC_H
#define CONCLAVE_JSON_JSON_CODEC_H

#include <protobuf-c/protobuf-c.h>
#include "lib/util/buf.h"

/*
 * Reads one JSON object off the front of text and appends the message's wire form. 0 and how much
 * of text it took; -ENODATA: only white space there; -EAGAIN: text ends within the value; -EINVAL
 * with *ret_error (free()). After an error, *out may hold a part. The message may have a password:
 * no copy of it is left in freed memory.
 */
int json_to_pb(struct bytes text, const ProtobufCMessageDescriptor *type, struct buf *out,
               size_t *ret_used, char **ret_error);
/* The same for text that json_scan has found to be one object. */
int json_object_to_pb(struct bytes object, const ProtobufCMessageDescriptor *type, struct buf *out,
                      char **ret_error);

/* Appends the JSON object for a message. 0 or -EBADMSG: not a message of this type. */
int json_from_pb(struct bytes message, const ProtobufCMessageDescriptor *type, struct buf *out);

#endif
