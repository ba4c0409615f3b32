package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/restore"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/host/store/redis"
)

// restoreCommand is the internal first argument with which dona store restore runs this
// program. The second names the configuration file, and the backup is on stdin.
const restoreCommand = "__restore"

const restoreCallTimeout = 30 * time.Second

func restoreBackup(configFile string, environ []string, backup io.Reader, stdout, stderr io.Writer) int {
	cfg, err := config.Load(configFile, environ, nil)
	if err != nil {
		_, _ = fmt.Fprintln(stderr, err)
		return exitConfig
	}
	ctx := context.Background()
	target := restore.Embedded(cfg.DataDir)
	if cfg.Store != "embedded" {
		o := redis.Options{Target: cfg.Redis, Replicas: cfg.RedisReplicas, Dir: cfg.DataDir, CallTimeout: restoreCallTimeout}
		target.Load = func(backup io.Reader) (embedded.BackupInfo, error) { return redis.RestoreBackup(ctx, o, backup) }
		target.Read = func(read func(store.Store) error) error { return readRedis(ctx, o, read) }
	}
	result, err := target.Restore(ctx, backup)
	if cfg.Store != "embedded" {
		result.Redis = cfg.Store
	}
	if err == nil {
		err = json.NewEncoder(stdout).Encode(result)
	}
	if err == nil {
		return exitOK
	}
	_, _ = fmt.Fprintln(stderr, err)
	if errors.Is(err, store.ErrRefused) {
		return exitRefused
	}
	return exitFailed
}

// readRedis opens a Redis store without recording that in the host's data directory.
func readRedis(ctx context.Context, o redis.Options, read func(store.Store) error) (err error) {
	if o.Dir, err = os.MkdirTemp(o.Dir, ".restore"); err != nil {
		return err
	}
	defer os.RemoveAll(o.Dir)
	s, err := redis.Open(ctx, o)
	if err != nil {
		return err
	}
	defer s.Close()
	if _, err := s.LogNames(ctx); err != nil { // reports a foreign store
		return err
	}
	return read(s)
}
