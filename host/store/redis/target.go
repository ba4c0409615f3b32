package redis

import "github.com/dodona-project/dodona/host/store/redistarget"

// A Target is a Redis deployment and the settings for connecting to it.
type Target = redistarget.Target

// Kind is the deployment type, which determines how the master is found.
type Kind = redistarget.Kind

// The deployment types.
const (
	Standalone = redistarget.Standalone
	Sentinel   = redistarget.Sentinel
	Cluster    = redistarget.Cluster
)

// MaxReplicas limits Options.Replicas.
const MaxReplicas = redistarget.MaxReplicas

// ParseURL parses a redis, redis+sentinel or redis+cluster URL, or its rediss form for
// TLS. It rejects a URL that contains a password.
func ParseURL(text string) (Target, error) { return redistarget.ParseURL(text) }
