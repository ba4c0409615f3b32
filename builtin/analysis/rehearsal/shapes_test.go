package rehearsal

import (
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	oldItems = `{"items":[{"customer_id":7,"price":1.35}]}`
	newItems = `{"items":[{"customerId":7,"price":"1.35"}]}`

	lostCustomer = "shape:GET /api/items items[].customer_id"
	lostPrice    = "shape:GET /api/items items[].price"
)

// inspected compares two versions of an API whose pages have no scripts.
func inspected(stable, canary http.HandlerFunc, accepted ...string) *trial {
	api := func(items http.HandlerFunc) site { return shop(site{"/": pageWith(""), "/api/items": items}) }
	return &trial{stable: api(stable), canary: api(canary), input: &pluginv1.Rehearsal{Inspect: true, Accepted: accepted}}
}

func TestChangedFields(t *testing.T) {
	before, after := respond(jsonType, oldItems), respond(jsonType, newItems)
	expect(t, inspected(before, after).run(t), breach, `customer_id is missing on v2; it is a number on v1; also changed: items\[\].price$`, lostCustomer, lostPrice)
	expect(t, inspected(before, after, lostCustomer).run(t), breach, `price is a string on v2; it is a number on v1$`, lostPrice)
	expect(t, inspected(before, after, lostCustomer, lostPrice).run(t), pass, `^no difference on 3 pages in \d+ requests$`)

	off := inspected(before, after)
	off.input.Inspect = false
	expect(t, off.run(t), pass, `note: GET /api/items on v2 has changed: .*; with inspect, that is a difference`)

	withScripts := inspected(before, after)
	withScripts.stable["/about"], withScripts.canary["/about"] = shop(nil)["/"], shop(nil)["/"]
	expect(t, withScripts.run(t), pass, `customer_id is missing .*own scripts may have changed with it`)
}

func TestFieldsBehindAToken(t *testing.T) {
	tr := withToken(respond(jsonType, `{"name":"planted","planted":1,"total":1}`), respond(jsonType, `{"name":"planted"}`))
	tr.stable["/about"], tr.canary["/about"] = pageWith("<script>1</script>"), pageWith("<script>1</script>")
	tr.input.Inspect = true
	reply := tr.run(t)
	expect(t, reply, breach, `^GET /private \(logged in\) on v2 has changed: #`, "shape:GET /private "+classify.PrivateKey("planted"), "shape:GET /private total")
	if strings.Contains(reply.String(), "planted") {
		t.Error(reply)
	}
}

func TestVaryingFieldsAreNoDifference(t *testing.T) {
	varying := func(has func() bool) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			respond(jsonType, map[bool]string{true: `{"id":1,"note":"a"}`, false: `{"id":1,"note":null}`}[has()])(w, r)
		}
	}
	for seed := range uint64(10) {
		random := rand.New(rand.NewPCG(seed, 1))
		optional := varying(func() bool { return random.IntN(3) == 0 })
		expect(t, inspected(optional, optional).run(t), pass, "")
	}
	requests := 0
	editedOnce := varying(func() bool {
		requests++
		return requests == 2 // stable's first response
	})
	expect(t, inspected(editedOnce, editedOnce).run(t), pass, "")
	loading := varying(func() bool { return time.Now().Unix()%3600 > 30 })
	expect(t, inspected(varying(func() bool { return true }), loading).run(t), pass, "")
}

func TestLostAuthentication(t *testing.T) {
	const exposed = "exposed:GET /api/orders"
	listed := func(stable, canary http.HandlerFunc, accepted ...string) *trial {
		tr := inspected(nil, nil, accepted...)
		tr.input.Inspect = false
		tr.stable["/api/orders"], tr.canary["/api/orders"] = stable, canary
		tr.input.Pages = []*donav1.Page{{Url: "https://example.com/api/orders", Listed: true}}
		return tr
	}
	orders := respond(jsonType, oldItems)
	for _, denial := range []int{401, 403} {
		expect(t, listed(status(denial), orders).run(t), breach, `^GET /api/orders on v2 returns JSON without credentials; it returns 40. on v1$`, exposed)
	}
	expect(t, listed(status(401), orders, exposed).run(t), pass, "")
	expect(t, listed(status(401), pageWith("Log in")).run(t), pass, "")
	expect(t, listed(status(401), respond(jsonType, `{"errors":[{"message":"Log in"}]}`)).run(t), pass, "")

	banned, requests := inspected(orders, orders), 0
	banned.stable = banned.stable.with(outage(403, func() bool {
		requests++
		return requests > 1
	}))
	expect(t, banned.run(t), pass, "")
}
