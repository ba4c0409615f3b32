//go:build linux

package apps

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/dodona-project/dodona/internal/spec/rehearse"
)

var (
	fastapi = application{
		name:  "fastapi",
		old:   "conda python=3.11 fastapi=0.103.2 pydantic=1.10.22 uvicorn=0.54.0",
		new:   "conda python=3.11 fastapi=0.103.2 pydantic=2.14.1 uvicorn=0.54.0",
		serve: `exec uvicorn --port $PORT --no-access-log catalog:app`,
		visit: read("/", "ok"),
	}
	express = application{
		name:  "express",
		old:   "npm express@4.21.2 graphql-yoga@5.10.4 graphql@16.10.0",
		new:   "npm express@5.1.0 graphql-yoga@5.13.4 graphql@16.10.0",
		build: `ln -s $PACKAGE/node_modules`,
		serve: `exec node server.mjs`,
		visit: read("/", "Welcome"),
	}
	apis = []application{express, fastapi}
)

// callAPI sends a program's request, with its own token and without cookies. A body makes it a POST.
func callAPI(path, body string) client {
	return func(v *visitor) error {
		method := http.MethodGet
		if body != "" {
			method = http.MethodPost
		}
		request, err := http.NewRequestWithContext(v.site.t.Context(), method, v.url(path), strings.NewReader(body))
		if err != nil {
			return err
		}
		request.Header = http.Header{"Authorization": {"Bearer " + v.account()}, "Content-Type": {"application/json"}}
		program := v.session
		program.Jar = nil
		response, err := program.Do(request)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, response.Body)
		if response.StatusCode >= http.StatusMultipleChoices {
			err = fmt.Errorf("%s %s returned %d", method, path, response.StatusCode)
		}
		return errors.Join(err, response.Body.Close())
	}
}

// The actions accept any body, because every fault has a status of success.
var (
	listOrders   = all(callAPI("/api/orders?page=1", ""), callAPI("/api/orders?page=2", ""))
	placeOrder   = callAPI("/api/orders", "{}")
	listTags     = callAPI("/api/tags", "")
	showAccount  = callAPI("/api/me", "")
	queryGraphQL = callAPI("/graphql", `{"query":"query Products { products { id price note } }"}`)
	listProducts = callAPI("/products", "")

	showCart    = exchange{path: "/cart", accept: "application/json", referrer: "/"}.check
	editCart    = exchange{path: "/cart", form: url.Values{}, accept: "application/json", referrer: "/"}.check
	saveComment = exchange{path: "/comments", form: url.Values{}, accept: "*/*", referrer: "/"}.check
)

// logInToShop mistypes every fourth password, on average.
func logInToShop(v *visitor) error {
	typed := []string{password, password, password, "typo"}[rand.IntN(4)]
	return exchange{path: "/login", form: url.Values{"password": {typed}}}.check(v)
}

// A shapeCase is a release whose responses all have a status of success.
type shapeCase struct {
	app     application
	name    string   // of the change
	actions []client // each user takes the next one every second
	listed  string   // paths for the rehearsal, which then has a token
	reason  string   // a part of the rollback's reason; empty for a healthy release
}

func shapeCases() []shapeCase {
	withPydantic1 := fastapi
	withPydantic1.new = fastapi.old
	everything := []client{listOrders, placeOrder, listTags, showAccount, queryGraphQL, showCart, editCart, saveComment, logInToShop}
	return []shapeCase{
		{express, "healthy", everything, "/api/orders, /api/tags, /api/me", ""},
		{express, "no-accounts", []client{logInToShop}, "", "POST /login: the response is HTML on v2; it is a redirect on v1"},
		{express, "unsaved-comment", []client{saveComment}, "", "POST /comments: the response is HTML on v2; it is empty on v1"},
		{express, "installer", []client{editCart}, "", "POST /cart: the response is HTML on v2; it is JSON on v1"},
		{express, "empty-page", []client{listOrders}, "", "items is an empty list on v2; it has items on v1"},
		{express, "lost-id", []client{placeOrder}, "", "POST /api/orders: id is missing on v2; it is a number on v1"},
		{express, "objects-in-list", []client{listTags}, "", "GET /api/tags: [] is an object on v2; it is a string on v1"},
		{express, "object-for-list", []client{listTags}, "", "GET /api/tags: the response is an object on v2; it is a list on v1"},
		{express, "html", []client{listTags}, "", "GET /api/tags: the response is HTML on v2; it is JSON on v1"},
		{express, "retyped-in-graphql", []client{queryGraphQL}, "", "data.products[].price is a string on v2; it is a number on v1"},
		{express, "renamed-field", []client{listOrders, showAccount}, "/api/orders, /api/me", "items[].customer_id is missing on v2"},
		{express, "lost-authentication", []client{listOrders}, "/api/orders", "GET /api/orders on v2 returns JSON without credentials"},
		{withPydantic1, "healthy", []client{listProducts}, "", ""},
		{fastapi, "pydantic-2", []client{listProducts}, "", "items[].price is a string on v2; it is a number on v1"},
	}
}

// TestShapes releases APIs and forms that break without an error status, and others that change
// compatibly. Their responses have the password in values and keys.
func TestShapes(t *testing.T) {
	requireTarget(t)
	requireOnlyLoopback(t)
	var tokens []string
	for _, c := range shapeCases() {
		tokens = append(tokens, fmt.Sprintf("%s-%s: Bearer user2", c.app.name, c.name))
	}
	secrets := fmt.Sprintf("analysis: {%s: {secrets: {%s}}}", rehearse.Provider, strings.Join(tokens, ", "))
	cluster, received := startHostWithWebhook(t, secrets)
	var running sync.WaitGroup
	defer running.Wait()
	starting := make(chan struct{}, maxStarting)
	for _, c := range shapeCases() {
		starting <- struct{}{}
		started := sync.OnceFunc(func() { <-starting })
		running.Go(func() {
			defer started()
			t.Run(c.app.name+"/"+c.name, func(t *testing.T) {
				m := change{name: c.name}
				s := &teamSite{site: startSite(t, cluster, "", c.app, m), inbox: received}
				started()
				c.release(s, m)
			})
		})
	}
}

func (c shapeCase) release(s *teamSite, m change) {
	if c.listed != "" {
		const settings = "{service: %s, rollout: {auto: true, explore_login: {header: Authorization}, rehearse_paths: [%s]}}"
		s.MustDona("apply -f", s.Write(s.name+".yaml", fmt.Sprintf(settings, s.name, c.listed)))
	}
	const rounds = 20
	c.useUntil(s, "the history", afterCalls(rounds))
	s.run(s.build("v2", s.app.new, m))
	// The typos on v1 can prevent a proof that the login is broken.
	warnsAboutLogin := func() bool {
		return c.name == "no-accounts" && len(s.notifications("alarm.raised", "POST /login has changed")) > 0
	}
	c.useUntil(s, "a verdict", func() bool { return warnsAboutLogin() || s.hasVerdict() })
	switch {
	case c.reason == "":
		c.useUntil(s, "the end of the routine", afterCalls(rounds))
		s.t.Log(s.rollout().GetReason())
		s.requireBake()
		if events := slices.Concat(s.notifications("alarm.raised", ""), s.notifications("rollout.hold", "")); len(events) > 0 {
			s.t.Errorf("a healthy release has caused %s", events)
		}
	case warnsAboutLogin():
	default:
		s.t.Logf("%d requests reached v2: %s", s.canaryRequests(0), s.rollout().GetReason())
		if !s.isRolledBack() || !strings.Contains(s.rollout().GetReason(), c.reason) {
			s.t.Fatalf("want a rollback for %q, got:\n%s", c.reason, s.MustDona("status", s.name))
		}
		s.awaitNotification("rollout.rollback", "v2")
	}
	outputs := append(s.inbox.matching(s.name), string(s.MustDona("rollout report --json", s.name)))
	if text := strings.Join(outputs, "\n"); strings.Contains(text, password) {
		s.t.Errorf("the password is in a notification or the report:\n%s", text)
	}
}

// afterCalls returns a condition that is true from its nth call.
func afterCalls(n int) func() bool {
	return func() bool {
		n--
		return n <= 0
	}
}

func (c shapeCase) useUntil(s *teamSite, what string, done func() bool) {
	s.t.Helper()
	turn := 0
	s.await(what, func() bool {
		turn++
		for i, v := range s.visitors {
			if err := c.actions[(turn+i)%len(c.actions)](v); err != nil {
				s.t.Error(err)
			}
		}
		return done()
	})
}
