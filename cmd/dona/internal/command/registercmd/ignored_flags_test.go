package registercmd

import (
	"log/slog"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

func TestWarnsAboutFlagsThatTheHostIgnores(t *testing.T) {
	both := dona.OwnEndpoint{Explore: "links", BakeSeconds: new(uint32(60))}
	for name, tc := range map[string]struct {
		current  bool
		endpoint dona.OwnEndpoint
		want     []string
	}{
		"older host":   {false, both, []string{"--explore", "--bake"}},
		"one flag":     {false, dona.OwnEndpoint{Explore: "browser"}, []string{"--explore"}},
		"turned off":   {false, dona.OwnEndpoint{Explore: "none", BakeSeconds: new(uint32(0))}, nil},
		"current host": {true, both, nil},
	} {
		t.Run(name, func(t *testing.T) {
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			server := grpc.NewServer()
			if tc.current {
				donav1.RegisterPreviewsServer(server, donav1.UnimplementedPreviewsServer{})
			}
			go func() { _ = server.Serve(listener) }()
			defer server.Stop()
			host, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
			if err != nil {
				t.Fatal(err)
			}
			defer host.Close()

			var log strings.Builder
			warnAboutIgnoredFlags(t.Context(), host, slog.New(slog.NewTextHandler(&log, nil)), tc.endpoint)
			if got := regexp.MustCompile(`--\w+`).FindAllString(log.String(), -1); !slices.Equal(got, tc.want) {
				t.Errorf("warned about %q, want %q", got, tc.want)
			}
		})
	}
}
