package config

import (
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/dodona-project/dodona/internal/text/units"
)

// auditSettings limit the growth of the audit log and connect the hosts' archives.
func auditSettings() []Setting {
	return []Setting{
		{Key: "audit.summary_interval", Flag: "audit-summary-interval", Default: "1m",
			Help: "how often counted decisions and flag exposures are chained as summary entries",
			set:  duration(func(c *Config) *time.Duration { return &c.AuditSummaryInterval }, time.Second, 24*time.Hour)},
		{Key: "audit.max_bytes", Flag: "audit-max-bytes", Default: "64MiB",
			Help: "maximum size of all audit entries and evidence in the store, in MiB or GiB; the excess is archived; unlimited if 0",
			set:  setAuditBudget},
		{Key: "audit.expire_after", Flag: "audit-expire-after", Default: "",
			Help: "age at which archived audit entries and daily totals are permanently deleted, at least 1h; never if unset",
			set: func(c *Config, v string) error {
				if c.AuditExpireAfter = 0; v == "" {
					return nil
				}
				return duration(func(c *Config) *time.Duration { return &c.AuditExpireAfter }, time.Hour, 876_000*time.Hour)(c, v)
			}},
		{Key: "grpc.advertise", Flag: "grpc-advertise", Default: "",
			Help: "HOST:PORT at which other hosts reach this one to copy audit segments; defaults to grpc.listen, with a wildcard replaced by this machine's first non-loopback address",
			set: func(c *Config, v string) error {
				name, port, _ := net.SplitHostPort(v)
				if n, err := strconv.ParseUint(port, 10, 16); v != "" && (err != nil || n == 0 || name == "" || net.ParseIP(name).IsUnspecified()) {
					return fmt.Errorf("must be a reachable HOST:PORT, got %q", short(v))
				}
				c.GRPCAdvertise = v
				return nil
			}},
	}
}

func setAuditBudget(c *Config, v string) error {
	n, err := units.Size(v)
	if err != nil || n > 0 && n < 1e6 {
		return fmt.Errorf("must be 0 or a size of at least 1MB, such as 64MiB, got %q", short(v))
	}
	c.AuditMaxBytes = uint64(n)
	return nil
}
