package sharedenv

import (
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

func TestWarning(t *testing.T) {
	for name, c := range map[string]struct {
		modified map[string]int64
		want     string
	}{
		"changed after stable started":  {map[string]int64{"run/web@v1": 1, "etc/dona/web.env": 2, "run/web@v2": 3}, "changed after web@v1 started"},
		"changed before stable started": {map[string]int64{"etc/dona/web.env": 1, "run/web@v1": 2}, ""},
		"only the rolled-back version":  {map[string]int64{"run/web@v2": 1, "etc/dona/web.env": 2}, ""},
		"the version's own file":        {map[string]int64{"etc/dona/web.env": 1, "run/web@v1": 2, "etc/dona/web@v2.env": 3}, ""},
		"another service":               {map[string]int64{"run/web-api@v1": 1, "etc/dona/web.env": 2}, ""},
		"changed by dona setup":         {map[string]int64{"run/web@v1": 1, "etc/systemd/system/web@.service.d/05-setup-flags.conf": 2}, "flags.conf changed after"},
		"no shared file":                {map[string]int64{"run/web@v1": 1}, ""},
	} {
		root := fstest.MapFS{}
		for file, seconds := range c.modified {
			root[file] = &fstest.MapFile{ModTime: time.Unix(seconds, 0)}
		}
		got := warning(root, "web", "v2")
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
