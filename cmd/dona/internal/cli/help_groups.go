package cli

// helpGroup is a heading in a command's help, with the names of the subcommands or flags under
// it. Names are separated by spaces, and the most used come first. A name in two groups
// appears under the first. Cobra's own groups cannot hold flags, or order commands without also
// reordering shell completions.
type helpGroup struct{ title, names string }

// describedGroups is the number of groups whose commands dona --help describes. It only names the
// others, so that it fits one screen.
const describedGroups = 4

// commandGroups divides long lists of subcommands.
var commandGroups = map[string][]helpGroup{
	"dona": {
		{"Run and release services", "tour run proxy rollout status ui compare"},
		{"Configure them", "apply flag region explain"},
		{"Serve websites from this machine", "setup ship"},
		{"Plugins, proxy pools and audits", "plugin pool attest"},
		{"Service files", "diff validate export"},
		{"Services", "service services register call policy ingress share xds"},
		{"Feature flags", "segment bucket"},
		{"Access", "token svid whoami"},
		{"Operations", "store caller exec pre-stop"},
		{"Build records", "artifact release deploy"},
		{"Other", "demo completion version help"},
	},
	"dona rollout": {
		{"Follow a rollout", "watch status report list"},
		{"Go back or try again", "rollback abort accept lift"},
		{"Control a rollout", "start preview approve pause resume promote weights"},
		{"Try a check", "replay"},
	},
	"dona pool": {
		{"Use a proxy list", "serve check"},
		{"Inspect a pool", "traffic availability proxies workers"},
		{"Configure a pool", "config upstream routing"},
		{"Watch gateways and checkers", "members forget"},
		{"Manage proxies", "import extract disable enable drain remove"},
	},
	"dona plugin": {
		{"Operate plugins", "list inspect logs reload reset"},
		{"Install plugins", "install lock verify remove cluster"},
		{"Write a plugin", "new test call"},
	},
}

// commonFlags is the title of the flags that most users of a command need.
const commonFlags = "Common flags"

// Groups of flags that several commands share.
var (
	stepFlags        = helpGroup{"Steps", "steps step reshuffle min-capacity standby progress-deadline abort-on-deadline"}
	gateFlags        = helpGroup{"Canary evaluation", "gate min-requests evidence-wait warmup route rehearse rehearse-path rehearse-exclude explore no-traffic failure-status success-status"}
	thresholdFlags   = helpGroup{"Rollback thresholds", "max-error max-latency max-latency-ratio latency-percentile compare-stable max-crashes hang-after"}
	checkFlags       = helpGroup{"Additional checks", "query prometheus max min provider provider-config advisory analysis-file"}
	checkTimingFlags = helpGroup{"Check timing and tolerance", "when query-interval query-timeout query-delay initial-delay skip-steps failure-limit after-promotion"}
	sidecarFlags     = helpGroup{"mTLS and calls to other services", "mtls call tcp replica app-address own-mtls dead-peer-timeout"}
	healthFlags      = helpGroup{"Health check", "health health-host health-interval health-timeout health-failures"}
	shutdownFlags    = helpGroup{"Shutdown", "drain-timeout last-drain-timeout stop-signal stop-timeout"}
	endpointFlags    = helpGroup{"Endpoint details", "region zone label capacity id release"}
	enrollmentFlags  = helpGroup{"Enrollment", "token-file bootstrap"}
	proxyCheckFlags  = helpGroup{"Proxy checks", "check-url check-body check-user-agent check-target concurrency"}
	proxyListFlags   = helpGroup{"Reading the list", "protocol template header source"}
	proxyDialFlags   = helpGroup{"Connections to proxies", "proxy-auth proxy-timeout proxy-ca allow-private"}
)

// flagGroups divides long lists of flags.
var flagGroups = map[string][]helpGroup{
	"dona run": {
		{commonFlags, "variant health rehearse test mtls call region"},
		{"Application", "worker address check-listener done-file"},
		{"Release", "rehearse-url explore explore-pages bake inspect"},
		sidecarFlags, healthFlags, shutdownFlags, endpointFlags, enrollmentFlags,
	},
	"dona register": {{"Application", "variant address"}, sidecarFlags, healthFlags, shutdownFlags, endpointFlags, enrollmentFlags},
	"dona proxy": {
		{commonFlags, "listen service domain acme-dir sticky compress region access-log"},
		{"Serving", "sites no-via cache-dir"},
		{"HTTPS", "acme-email acme-url redirect-listen tls-cert tls-key"},
		{"Routing and targeting", "unit-header unit-cookie forward-unit attribute-header attribute-cookie sticky-replica zone caller join"},
		{"Clients", "trusted-proxy client-timeout max-body-bytes buffer-request-bytes max-connections max-requests"},
		{"Endpoints", "upstream-timeout upstream-idle-timeout upstream-http2 failure-status success-status outlier-ejection stream-grace"},
		{"TLS to endpoints", "upstream-tls upstream-ca upstream-server-name upstream-spiffe"},
		{"Monitoring and restarts", "metrics-listen takeover-socket shutdown-delay shutdown-timeout"},
		enrollmentFlags,
	},
	"dona setup": {
		{"Site", "domain health browser start remove dry-run"},
		{"Application", "persist unpersist worker worker-stop-timeout"},
		{"Containers", "engine port"},
		{"Proxy, for all sites", "listen access-log trusted-proxy acme-url acme-email"},
		{"More machines", "advertise invite join"},
	},
	"dona compare": {
		{"Pages", "file service path exclude pages ignore-robots inspect test accept"},
		{"Access", "site old-header new-header"},
		{"Browser", "explore browser no-sandbox"},
		{"Reports", "report markdown"},
	},
	"dona ship": {
		{"Version", "image pull env-file apply-edits variant back rollout"},
		{"Release", "file before test skip-checks no-fallback"},
		{"Waiting", "exit-on-approval max-wait"},
	},
	"dona apply": {
		{"Files", "file exclude reason expected-revision"},
		{"Confirmations", "prune enable force release-callers"},
		{"Rollouts", "wait supersede retry dry-run run"},
	},
	"dona rollout start": {
		{commonFlags, "canary stable watch rehearse dry-run"},
		stepFlags,
		{"Other rollouts and dry runs", "supersede retry run"},
		gateFlags, thresholdFlags, checkFlags, checkTimingFlags,
	},
	"dona rollout replay": {{"Replay", "file run env"}, checkFlags, checkTimingFlags},
	"dona deploy start": {
		{"Deployment", "release strategy watch region environment ready-timeout"},
		{"Canary strategy", "stable supersede retry"},
		stepFlags, gateFlags, thresholdFlags, checkFlags, checkTimingFlags,
	},
	"dona flag set": {
		{"Rollout", "percent value variant disabled"},
		{"Values", "type default no-default define undefine"},
		{"Targeting", "match no-match require no-require server-only"},
		{"Ownership and history", "description owner reason expected-version"},
	},
	"dona policy set": {
		{"Data residency", "region rule-id clear-residency cross-boundary audit-per-batch"},
		{"Load balancing and health", "strategy strategy-config probe probe-config last-resort upstream-timeout"},
		{"mTLS and TCP services", "plaintext open-path clear-open-paths primary primary-for primary-by-probe"},
		{"Rollouts", "hold-new-variants reporter"},
		{"Confirmations", "force"},
	},
	"dona pool serve": {
		{"Clients", "listen tls-cert tls-key socks-listen auth allow-anonymous allow-ports"},
		proxyCheckFlags,
		{"Rotation", "strategy strategy-config sessions rotate-every no-reuse retries capacity per-site ban-status ban-duration ban-scope"},
		proxyListFlags, proxyDialFlags,
		{"Operation", "interval check-interval admin-listen access-log print-config"},
	},
	"dona pool check": {proxyCheckFlags, proxyListFlags, proxyDialFlags},
	"dona plugin call": {
		{"Any plugin", "config address service env plugin-dir"},
		{"Analysis", "query prometheus max min name canary stable requests errors"},
		{"Probe", "variant label"},
	},
}
