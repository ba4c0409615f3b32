package poolconfig

import (
	"testing"

	"github.com/dodona-project/dodona/internal/testing/doctable"
)

func acceptedKeys() []string {
	return doctable.KeysOf(func(text string) error {
		_, err := Parse("pool.yaml", text)
		return err
	})
}

func TestReferenceTables(t *testing.T) {
	accepted := acceptedKeys()
	doctable.Check(t, doctable.Configuration, "### `cluster`", doctable.OfKeys(t, accepted, "cluster.", clusterKeys))
	doctable.Check(t, doctable.Configuration, "### `upstreams`", doctable.OfKeys(t, accepted, "upstreams[].", upstreamKeys))
	doctable.Check(t, doctable.Configuration, "### `routings`", doctable.OfKeys(t, accepted, "routings[].", routingKeys))
	doctable.Check(t, doctable.Configuration, "### `allocation`", doctable.OfKeys(t, accepted, "allocation.", allocationKeys))
	if described := len(clusterKeys) + len(upstreamKeys) + len(routingKeys) + len(allocationKeys); described != len(accepted) {
		t.Errorf("the tables have %d keys, and the parser accepts %d", described, len(accepted))
	}
}

var clusterKeys = []doctable.Key{
	{Path: "id", Default: "required", Help: "Must match each gateway's `-cluster-id`; immutable"},
	{Path: "environment", Default: "the host's, or else the first member's", Help: "Required in worker and checker SPIFFE IDs"},
}

var upstreamKeys = []doctable.Key{
	{Path: "name", Default: "required", Help: "Unique"},
	{Path: "enabled", Default: "`true`", Help: "`false` stops traffic and extraction but keeps the proxies"},
	{Path: "protocol", Default: "required", Help: "`http`, `https`, `socks5`, `socks4` or `socks4a`; tried first for lines without a scheme"},
	{Path: "source.type", Default: "required", Help: "`static`, `file` or `http`"},
	{Path: "source.proxies", Default: "", Help: "`static`: up to 10,000 lines"},
	{Path: "source.path", Default: "", Help: "`file`: path inside each host's `pool.lists_dir`"},
	{Path: "source.url", Default: "", Help: "`http`: HTTP(S) URL without userinfo"},
	{Path: "source.format", Default: "detected", Help: "`json` requires JSON; `lines`, `csv` and `tsv` detect the layout"},
	{Path: "source.template", Default: "detected", Help: "Order of the fields in a line"},
	{Path: "source.fields", Default: "detected", Help: "Names of the fields or columns"},
	{Path: "source.items", Default: "detected", Help: "JSON path of the list"},
	{Path: "source.timezone", Default: "UTC", Help: "Of expiry times without an offset"},
	{Path: "source.headers", Default: "", Help: "`http`: up to 16 secret references by header name"},
	{Path: "source.pagination.type", Default: "`link`", Help: "`http`: `link`, `cursor`, `page`, `offset` or `none`"},
	{Path: "source.pagination.next", Default: "detected", Help: "JSON path of the next URL or cursor"},
	{Path: "source.pagination.param", Default: "the name of the type", Help: "Query parameter that selects the page"},
	{Path: "source.interval", Default: DefaultSourceEvery, Help: "Reload interval, ±5%"},
	{Path: "source.mode", Default: "`sync`; `accumulate` for `http`", Help: "`sync` removes unlisted proxies; `accumulate` keeps them until `ttl`"},
	{Path: "shared", Default: "`false`", Help: "Every worker uses every proxy"},
	{Path: "secretRef", Default: "", Help: "Default credentials"},
	{Path: "capacityPerProxy", Default: DefaultCapacity, Help: "Concurrent uses, up to 65,535"},
	{Path: "extractReserve", Default: "`0`", Help: "Proxies kept unassigned, up to 100,000"},
	{Path: "ttl", Default: DefaultTTL, Help: "Lifetime since last listed; must exceed `safetyMargin`"},
	{Path: "labels", Default: "", Help: "Up to 32; keys 63 bytes, values 256. `dodona.reuse: \"false\"` turns off connection reuse"},
	{Path: "allowAddresses", Default: "", Help: "Allow `loopback`, `link-local` or `metadata` proxies"},
	{Path: "check.basic", Default: "`true`", Help: "The handshake check. With `false`, only a URL check can admit a proxy"},
	{Path: "check.egress.url", Default: "", Help: "URL that returns the exit IP address; a new proxy must fetch it before it is used"},
	{Path: "check.maxInFlight", Default: DefaultMaxInFlight, Help: "Concurrent checks over all levels and checkers, up to 10,000. One host runs up to 512 per level, or 64 with a custom probe. Raise it for a list with many dead proxies"},
	{Path: "check.adaptive", Default: "`true`, unless `check.maxInFlight` is set", Help: "Start with 16 concurrent checks per proxy address; see vendor limits"},
	{Path: "check.probe", Default: doctable.Code(DefaultProbe), Help: "Probe plugin on a host or checker"},
	{Path: "check.probeConfig", Default: "", Help: "The probe's [options](plugin-options.md)"},
}

var routingKeys = []doctable.Key{
	{Path: "name", Default: "required", Help: "Unique"},
	{Path: "enabled", Default: "`true`", Help: "`false` skips the routing"},
	{Path: "match.hosts", Default: "any", Help: "Names, addresses or `*.suffix`"},
	{Path: "match.ports", Default: "any", Help: "Ports and ranges (`8000-8100`); ranges may total 262,140 ports per file"},
	{Path: "match.clients", Default: "any", Help: "Authenticated client names"},
	{Path: "match.methods", Default: "any", Help: "Including `CONNECT`"},
	{Path: "upstreams[].name", Default: "required", Help: "1 to 100 upstreams"},
	{Path: "upstreams[].weight", Default: "`1`", Help: "Share of traffic: 0 to 1,000,000, not all 0. If all are 1, proxies form one pool, so larger upstreams get more; use `50` and `50` for an even split"},
	{Path: "upstreams[].priority", Default: "`0`", Help: "0 (first) to 1,000. An upstream gets requests only if those with a lower number have no free proxy. If you set another `strategy`, that decides"},
	{Path: "strategy", Default: doctable.Code(DefaultStrategy), Help: "Load-balancing plugin. If priorities differ, the default is `priority`"},
	{Path: "strategyConfig", Default: "", Help: "The strategy's [options](plugin-options.md)"},
	{Path: "onUnavailable", Default: "`fail`", Help: "`fail` (503), `wait`, or `direct` (no proxy)"},
	{Path: "waitTimeout", Default: DefaultWait, Help: "With `wait` only; at least `1ms`"},
	{Path: "resolve", Default: "`remote`", Help: "DNS resolution by the proxy, or `pinned`"},
	{Path: "stickiness.mode", Default: "`none`", Help: "`failover` or `strict` gives every client a [sticky session](../pools/gateway.md#sticky-sessions). With `none`, only requests with a session ID have one, which behaves as with `failover`"},
	{Path: "stickiness.ttl", Default: "unlimited", Help: "Lifetime of a session"},
	{Path: "stickiness.idle", Default: "unlimited", Help: "Idle timeout of a session"},
	{Path: "targetPolicy.allowHosts", Default: "", Help: "Like `match.hosts`"},
	{Path: "targetPolicy.denyHosts", Default: "", Help: "Like `match.hosts`; takes precedence over `allowHosts`"},
	{Path: "targetPolicy.allowCIDRs", Default: "", Help: "Address ranges to allow"},
	{Path: "targetPolicy.denyCIDRs", Default: "", Help: "Address ranges to deny"},
	{Path: "targetPolicy.allowPorts", Default: "80, 443", Help: "Like `match.ports`"},
	{Path: "targetPolicy.allowPrivate", Default: "`false`", Help: "Allow private and loopback targets"},
	{Path: "ban.statuses", Default: "", Help: "Statuses (300 to 599) that suspend a proxy. 403 and 429 need no entry"},
	{Path: "ban.duration", Default: "the gateway's ejection backoff", Help: "How long they suspend it"},
	{Path: "perSite", Default: "no limit", Help: "Rate for each site and proxy, such as `5/20s`: 1 to 1,000 requests in `1s` to `24h`. A tunnel counts once. Each gateway counts separately, also for a shared proxy. The host raises an alarm for a gateway that is too old to enforce it"},
	{Path: "check.url", Default: "", Help: "URL that a proxy must fetch before the routing uses it. Later, a failure of its site costs only that site"},
	{Path: "check.expectStatus", Default: "200–399", Help: "Status codes that `check.url` may return"},
	{Path: "check.expectBody", Default: "", Help: "Text that the response of `check.url` must contain"},
	{Path: "check.interval", Default: DefaultTargetEvery, Help: "Time between checks of `check.url`"},
	{Path: "check.targets[].url", Default: "", Help: "Up to 32 URLs that a proxy must fetch before the routing uses it, and must keep fetching to stay in the routing"},
	{Path: "check.targets[].expectStatus", Default: "200–399", Help: "Up to 32 status codes"},
	{Path: "check.targets[].expectBody", Default: "", Help: "Text of up to 1,024 bytes that the response must contain"},
	{Path: "check.targets[].interval", Default: DefaultTargetEvery, Help: "Time between checks"},
}

var allocationKeys = []doctable.Key{
	{Path: "snapshotValidity", Default: DefaultSnapshotValidity, Help: "Snapshot lifetime; refreshed before half has passed"},
	{Path: "maxStaleAge", Default: DefaultMaxStaleAge, Help: "At least `snapshotValidity`; changes apply from a worker's next session"},
	{Path: "safetyMargin", Default: DefaultSafetyMargin, Help: "New requests stop this long before a proxy expires; may be `0s`"},
	{Path: "sessionTTL", Default: DefaultSessionTTL, Help: "Session timeout for a silent worker"},
	{Path: "outageGrace", Default: "`0s`", Help: "How long gateways keep using shared upstreams after their snapshot expires"},
}
