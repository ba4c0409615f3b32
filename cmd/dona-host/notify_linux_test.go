package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
)

// addReceiver configures a webhook for the host's next start. await waits for an event's summary.
func (s smallStore) addReceiver() (await func(prefix string)) {
	var summaries sync.Map
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var message struct{ Text string }
		_ = json.NewDecoder(r.Body).Decode(&message)
		summaries.Store(message.Text, true)
	}))
	s.t.Cleanup(server.Close)
	file := filepath.Join(s.t.TempDir(), "notifications.yaml")
	s.succeeds(os.WriteFile(file, []byte(`receivers: [{name: ops, format: slack, url: "`+server.URL+`"}]`), 0o600))
	s.host.args = append(s.host.args, "--notifications-file", file)
	return func(prefix string) {
		until(s.t, "the notification "+prefix, func() (found bool) {
			for summary := range summaries.Range {
				found = found || strings.HasPrefix(summary.(string), prefix)
			}
			return found
		})
	}
}
