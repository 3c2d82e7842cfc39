/* A survey as the JSON object that docs/reference/status-api.md describes. No program reads it back. */
#ifndef CONCLAVE_SURVEY_SURVEY_JSON_H
#define CONCLAVE_SURVEY_SURVEY_JSON_H

#include <jansson.h>
#include "lib/survey/survey.h"

json_t *survey_json(const struct survey *s);
/* Sets a field unless `text` is NULL, empty or not UTF-8. */
void json_put_text(json_t *object, const char *key, const char *text);

#endif
