package rules

import (
	"net/url"
	"testing"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
)

func TestLongPollExcusesNoError(t *testing.T) {
	call := func(query string, status int, problem string) fetch.File {
		return fetch.NewFile(&url.URL{}, browser.Resource{Kind: browser.Data, URL: &url.URL{Path: "/events", RawQuery: query}, Status: status, Problem: problem})
	}
	isKnown := func(fetch.File) bool { return false }
	stable := []fetch.File{call("limit=1", 200, ""), call("since=7", 0, "gives no response")}
	if lostFile(stable, []fetch.File{call("limit=1", 403, "returns 403")}, isKnown) == nil {
		t.Error("a denied call is no loss")
	}
	if found := lostFile(stable, stable, isKnown); found != nil {
		t.Errorf("the same long poll is a loss: %s", found.What)
	}
}
