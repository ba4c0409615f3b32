package config

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/store/redistarget"
	"github.com/dodona-project/dodona/internal/text/units"
)

func loopback(listen string) bool {
	host, _, err := net.SplitHostPort(listen)
	if err != nil {
		return false
	}
	ip := net.ParseIP(host)
	return strings.EqualFold(host, "localhost") || ip != nil && ip.IsLoopback()
}

// setStore parses the URL and leaves what the settings below store.redis have set.
func setStore(c *Config, v string) error {
	if units.Keyword(v) == "embedded" {
		c.Store = "embedded"
		return nil
	}
	if !strings.Contains(v, "://") {
		return fmt.Errorf("must be embedded or a Redis URL such as redis://host:port/db, got %q", short(v))
	}
	t, err := redistarget.ParseURL(v)
	if err != nil {
		return err
	}
	old := c.Redis
	c.Store, c.Redis = t.String(), t
	c.Redis.Cluster, c.Redis.PasswordFile, c.Redis.SentinelPasswordFile = old.Cluster, old.PasswordFile, old.SentinelPasswordFile
	c.Redis.CAFile, c.Redis.ServerName = old.CAFile, old.ServerName
	c.Redis.CertFile, c.Redis.KeyFile, c.Redis.SentinelUser = old.CertFile, old.KeyFile, old.SentinelUser
	return nil
}

func text(at func(*Config) *string) func(*Config, string) error {
	return func(c *Config, v string) error { *at(c) = v; return nil }
}

func number(at func(*Config) *int, most int) func(*Config, string) error {
	return func(c *Config, v string) error {
		n, err := strconv.Atoi(v)
		if err != nil || n < 0 || n > most {
			return fmt.Errorf("must be between 0 and %[2]d, got %[1]q", short(v), most)
		}
		*at(c) = n
		return nil
	}
}

// size reads a size of at least 64 MiB; empty is 0.
func size(v string) (int64, error) {
	if v == "" {
		return 0, nil
	}
	n, err := units.Size(v)
	if err != nil || n < 64<<20 || n > 1<<50 {
		return 0, fmt.Errorf("must be at least 64MiB, with a unit (MiB, GiB), got %q", short(v))
	}
	return n, nil
}

func boolean(at func(*Config) *bool) func(*Config, string) error {
	return func(c *Config, v string) error {
		b, err := units.Bool(v)
		if err != nil {
			return fmt.Errorf("%w, got %q", err, short(v))
		}
		*at(c) = b
		return nil
	}
}

func address(at func(*Config) *string) func(*Config, string) error {
	return func(c *Config, v string) error {
		host, port, err := net.SplitHostPort(v)
		if err == nil {
			_, err = net.LookupPort("tcp", port)
		}
		if err != nil || host == "" {
			return fmt.Errorf("must be host:port, such as 127.0.0.1:7600, got %q", short(v))
		}
		*at(c) = v
		return nil
	}
}

func duration(at func(*Config) *time.Duration, least, most time.Duration) func(*Config, string) error {
	return func(c *Config, v string) error {
		d, err := units.Duration(v)
		if err != nil || d < least || d > most {
			return fmt.Errorf("must be between %[2]s and %[3]s, with a unit (ms, s, m, h, d), got %[1]q", short(v), least, most)
		}
		*at(c) = d
		return nil
	}
}

// short keeps what is quoted of a bad value to a line's length.
func short(s string) string {
	if len(s) > 64 {
		return s[:61] + "..."
	}
	return s
}

// unwrapped is the system's own word: the path is told beside it.
func unwrapped(err error) error {
	if cause := errors.Unwrap(err); cause != nil {
		return cause
	}
	return err
}
