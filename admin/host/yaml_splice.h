/* Changes single keys in the text of a configuration file, and keeps every other line and comment. */
#ifndef CONCLAVE_CONF_YAML_SPLICE_H
#define CONCLAVE_CONF_YAML_SPLICE_H

/* Replaces *text (free()). `key` is "name" or "block.name"; a missing key or block is appended.
 * `value` is YAML on one line, indented lines after a newline, or NULL to remove the key.
 * Returns 0, or -EINVAL with *ret_why (free()), also if another key would change, as through an alias. */
int yaml_splice(char **text, const char *key, const char *value, char **ret_why);

/* `text` as a YAML string, quoted only if necessary; free(). */
char *yaml_quote(const char *text);

#endif
