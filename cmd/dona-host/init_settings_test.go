package main

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/config"
)

func TestInitSavesEveryRedisSetting(t *testing.T) {
	for _, s := range config.Settings() {
		if strings.HasPrefix(s.Key, "store.redis.") && !strings.Contains(initFlagHelp(), "--"+s.Flag+"\n") {
			t.Errorf("init does not accept --%s", s.Flag)
		}
	}
}
