/* metrics-client-san-verification: a scraper's certificate must name the address that it connects from. */
#ifndef CONCLAVE_GATEWAYD_STATUS_SCRAPERS_H
#define CONCLAVE_GATEWAYD_STATUS_SCRAPERS_H

struct gatewayd;
struct http_req;

/* For a request at listen-metrics-urls. Refuses it, or calls `serve` now or after a name lookup. */
void scraper_check(struct gatewayd *gw, struct http_req *req,
                   void (*serve)(struct gatewayd *gw, struct http_req *req));

#endif
