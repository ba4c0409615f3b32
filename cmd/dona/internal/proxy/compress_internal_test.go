package proxy

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestAcceptedCodings(t *testing.T) {
	for header, want := range map[string]codings{
		"":                         {},
		"GZIP , br":                {gzip: true},
		"gzip, deflate, br, zstd":  {gzip: true, zstd: true},
		"gzip; q=0, zstd":          {zstd: true},
		"gzip;q=0.9, zstd;q=0.5":   {gzip: true},
		"*":                        {gzip: true},
		"gzip;q=0.000, *":          {},
		"identity, gzip;q=0.5":     {},
		"gzip;q=-1, zstd;q=NaN, *": {},
	} {
		if got := acceptedCodings([]string{header}); got != want {
			t.Errorf("%q: got %+v, want %+v", header, got, want)
		}
	}
}

func TestGzipStreamsShareEncoders(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	var streams [3]struct {
		gzipStream
		input, output []byte
	}
	var err error
	for range 300 {
		s := &streams[random.IntN(len(streams))]
		var part []byte
		for range random.IntN(1 << random.IntN(14)) {
			part = fmt.Appendf(part, "<li>%d</li>", random.IntN(500))
		}
		s.input = append(s.input, part...)
		s.output, err = s.appendPart(s.output, part, false)
		systest.Must(t, err)
	}
	for _, s := range streams {
		output, err := s.appendPart(s.output, nil, true)
		systest.Must(t, err)
		decoder, err := gzip.NewReader(bytes.NewReader(output))
		systest.Must(t, err)
		if got, err := io.ReadAll(decoder); err != nil || !bytes.Equal(got, s.input) {
			t.Errorf("the decoded stream differs: %v", err)
		}
	}
}

func TestCollectedBodiesAreLimited(t *testing.T) {
	server := &Server{config: Config{Compress: true}}
	begin := func() *compressor {
		w := &response{ResponseWriter: httptest.NewRecorder(), server: server, request: httptest.NewRequest(http.MethodGet, "/", nil)}
		w.request.Header.Set("Accept-Encoding", "gzip")
		w.Header().Set("Content-Type", "text/css")
		w.Header().Set("Content-Length", fmt.Sprint(maxCollectedBody))
		w.WriteHeader(http.StatusOK)
		return w.compressor
	}
	var last *compressor
	for range maxCollectedTotal / maxCollectedBody {
		last = begin()
	}
	if last.stream != nil || begin().stream == nil {
		t.Fatal("want a stream only beyond the memory limit")
	}
	time.Sleep(2 * maxCollectTime)
	_, err := last.Write([]byte("late"))
	systest.Must(t, err)
	if last.stream == nil || begin().stream != nil {
		t.Error("a slow body must become a stream and release its memory")
	}
}

func TestIdleEncodersExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		created := 0
		pool := newEncoderPool(func() (*int, error) {
			created++
			return new(int), nil
		})
		for _, pause := range []time.Duration{0, encoderIdleTime - 1, encoderIdleTime - 1, encoderIdleTime + 1} {
			time.Sleep(pause)
			systest.Must(t, pool.use(func(*int) error { return nil }))
		}
		if created != 2 {
			t.Errorf("created %d encoders, want 2", created)
		}
	})
}
