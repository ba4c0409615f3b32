package api_test

import (
	"slices"
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"google.golang.org/grpc/codes"
)

func TestSyncRejectsBadInput(t *testing.T) {
	e := newEdge(t)
	before := e.written()
	type request = donav1.SyncEndpointsRequest
	for field, change := range map[string]func(*request){
		"source":         func(r *request) { r.Source = "a/b" },
		"service":        func(r *request) { r.Service = "" },
		"put":            func(r *request) { r.Put = slices.Repeat(r.Put, 201) },
		"put[0].id":      func(r *request) { r.Put[0].Id = "" },
		"put[0].address": func(r *request) { r.Put[0].Address = "127.0.0.1" },
		"put[0].variant": func(r *request) { r.Put[0].Variant = "" },
		"put[0].region":  func(r *request) { r.Put[0].Region = "eu west" },
		"remove[0]":      func(r *request) { r.Remove = []string{"a"} },
		"problems":       func(r *request) { r.Problems = make([]string, 21) },
		"problems[0]":    func(r *request) { r.Problems = []string{strings.Repeat("x", 513)} },
	} {
		req := &request{Source: "k1", Service: "web", Put: []*donav1.SyncedEndpoint{{Id: "a", Address: "127.0.0.1:80", Variant: "v1"}}}
		change(req)
		_, err := donav1.NewEndpointSyncClient(e.conn).SyncEndpoints(ctx(t), req)
		refused(t, field, err, codes.InvalidArgument, field)
	}
	if e.written() != before {
		t.Error("a rejected request changed the store")
	}
}

func TestSyncVariantsRejectsBadInput(t *testing.T) {
	e := newEdge(t)
	before := e.written()
	type request = donav1.SyncVariantsRequest
	for field, change := range map[string]func(*request){
		"source":       func(r *request) { r.Source = "a/b" },
		"service":      func(r *request) { r.Service = "" },
		"revision":     func(r *request) { r.Revision = strings.Repeat("x", 513) },
		"stable.name":  func(r *request) { r.Stable = nil },
		"canary.name":  func(r *request) { r.Canary.Name = "v1" },
		"canary.image": func(r *request) { r.Canary.Image = "a\nb" },
	} {
		req := &request{Source: "k1", Service: "web", Stable: &donav1.SyncedVariant{Name: "v1"}, Canary: &donav1.SyncedVariant{Name: "v2"}}
		change(req)
		_, err := donav1.NewEndpointSyncClient(e.conn).SyncVariants(ctx(t), req)
		refused(t, field, err, codes.InvalidArgument, field)
	}
	if e.written() != before {
		t.Error("a rejected request changed the store")
	}
}
