package sharedenv

import (
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

func TestLostVariables(t *testing.T) {
	for name, c := range map[string]struct {
		shared, stable, canary string
		canaryAge              time.Duration
		want                   string
	}{
		"no own files":          {shared: "KEY=old"},
		"not copied":            {shared: "KEY=old", stable: "KEY=new\n# OFF=1\nEMPTY=\n", want: "EMPTY KEY"},
		"copied":                {shared: "KEY=old", stable: "KEY=new", canary: "KEY=new"},
		"copied in part":        {stable: "A=1\nB=2", canary: "A=1", want: "B"},
		"changed again":         {stable: "KEY=new", canary: "KEY=new\nKEY=newer"},
		"an outdated copy":      {stable: "A=1\nKEY=new", canary: "A=1\nKEY=old", canaryAge: time.Hour, want: "KEY"},
		"moved to shared":       {shared: "KEY=old\nKEY=\"a b\"\n", stable: "KEY=a b \r\n"},
		"lines within a secret": {stable: "PEM='first\nc2VjcmV0==\nlast'\n", want: "PEM"},
	} {
		dir := fstest.MapFS{"web.env": {Data: []byte(c.shared)}}
		now := time.Now()
		if c.stable != "" {
			dir["web@v1.env"] = &fstest.MapFile{Data: []byte(c.stable), ModTime: now}
		}
		if c.canary != "" {
			dir["web@v2.env"] = &fstest.MapFile{Data: []byte(c.canary), ModTime: now.Add(-c.canaryAge)}
		}
		if got := strings.Join(lostVariables(dir, "web", "v1", "v2"), " "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
