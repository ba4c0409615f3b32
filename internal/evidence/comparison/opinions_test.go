package comparison

import (
	"fmt"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestOpinionsAreBounded(t *testing.T) {
	r := NewRecorder(nil)
	for i := range uint64(5000) {
		r.AddOpinions(&donav1.RouteOpinions{Route: fmt.Sprint("GET /", i), Normal: i % 2, Differed: 1 - i%2, Code: "404"})
	}
	r.AddOpinions(&donav1.RouteOpinions{Route: "GET /4999", Differed: 50, Code: "404"}) // it worked, after the limit was reached
	bounded := len(r.SecondOpinions) <= 1+maxSuspectRoutes && len(r.ServedRoutes) <= maxServedRoutes
	if first := r.Summary(time.Now()).SecondOpinions[1]; !bounded || first.Route == "GET /4999" {
		t.Errorf("%d suspect routes, %d served routes, the first is %v", len(r.SecondOpinions), len(r.ServedRoutes), first)
	}
}
