// Package handshake defines the constants that a plugin and its host must agree on: the handshake
// cookie, protocol version, environment variables and message size. sdk/plugin and the packages
// under plugins import it.
package handshake

const (
	// CookieKey and CookieValue make a plugin refuse to run by hand. They are
	// no secret and protect nothing.
	CookieKey   = "DONA_PLUGIN"
	CookieValue = "dona-plugin-v1"

	// ProtocolVersion is the wire major of plugin/v1. It changes only when an
	// old plugin could no longer be understood.
	ProtocolVersion = 1

	// PluginSet is the key under which a plugin serves all its services.
	PluginSet = "dona"

	// LifelineEnv names the inherited descriptor of a pipe that nobody ever
	// writes to: it reads end of file when the host is gone.
	LifelineEnv = "DONA_PLUGIN_LIFELINE"

	// LogLevelEnv is the least level the host wants to read: trace, debug,
	// info, warn or error.
	LogLevelEnv = "DONA_PLUGIN_LOG_LEVEL"

	// CapabilityVerdict is said by an analysis that gives verdicts of its own.
	CapabilityVerdict = "verdict"

	// CapabilityPreflight is declared by an analysis that wants a trial call before a
	// rollout starts.
	CapabilityPreflight = "preflight"

	// CapabilityReplay is declared by an analysis that can evaluate a past step.
	CapabilityReplay = "replay"

	// OverdueTrailer is an optional trailer of Describe: the number of calls that are
	// still running although they timed out or were canceled.
	OverdueTrailer = "dona-overdue-calls"

	// MaxMessageLen bounds one message in either direction, in bytes.
	MaxMessageLen = 16 << 20

	// DefaultConcurrency is what DescribeReply.max_concurrency 0 means, and
	// MaxConcurrency the most that a plugin can ask for.
	DefaultConcurrency = 64
	MaxConcurrency     = 1024
)
