package ingress

import (
	"context"
	"log"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/process/appdial"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/spec/person"
)

// CallerHeader tells an application which service has called it.
const CallerHeader = "Dona-Caller"

// ApplicationError is the Result.Reason of a request to which an [Application] sent no response.
const ApplicationError = "application_error"

var replyApplicationDown = &ingressReply{http.StatusServiceUnavailable, codes.Unavailable, ApplicationError, "the application is not listening"}

// An Application is the server behind the mTLS port of dona run. It gets the requests that the port
// has admitted, as if their callers had connected to it.
type Application struct {
	address      string
	http1, http2 http.RoundTripper
	refused      func()
	errorLog     *log.Logger
}

// NewApplication returns the server at an address, to which dialer connects. plaintext is as in [Config].
// refused is called whenever the server refuses a connection.
func NewApplication(address string, dialer *appdial.Dialer, plaintext func(time.Duration) http.RoundTripper, refused func(), logger *slog.Logger) *Application {
	a := &Application{address: address, refused: refused, errorLog: slog.NewLogLogger(logger.Handler(), slog.LevelDebug)}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return dialer.Dial(ctx) }
	a.http1, a.http2 = hop.NewLocalTransport(dial, plaintext)
	return a
}

// Forward sends a request to the application, and relays its response.
func (a *Application) Forward(w http.ResponseWriter, r *http.Request, from mtls.Admission, isHealthCheck bool, result *Result) {
	x := forwardings.Get().(*forwarding)
	x.Context, x.result, x.transparent = r.Context(), result, true
	x.hop.Inbound = w
	if r.Method == http.MethodConnect || r.URL.Opaque != "" || x.prepare(r, "http") != nil {
		replyBadRequest.write(w, r, result)
		return
	}
	defer closeBody(x.borrowBody())
	x.url.Host = a.address
	if from.Caller == "" || person.Is(from.Caller) {
		removeForwarding(x.header, isHealthCheck)
	}
	describeCaller(x.header, r.RemoteAddr, from)
	omitDefaultAgent(x.header)
	transport := a.http1
	if x.usesHTTP2(false) {
		transport = a.http2
	}
	var err error
	x.response, err = transport.RoundTrip(&x.out) //nolint:bodyclose // respond closes it
	if err := x.received(err); err != nil {
		a.failed(w, x, err)
		return
	}
	x.respond(w, a.errorLog)
}

// failed ends the connection or stream without a response, as the application did. The caller then
// fails over by its usual rules, whereas it would pass on status 502.
func (a *Application) failed(w http.ResponseWriter, x *forwarding, err error) {
	x.result.Reason, x.result.Err = ApplicationError, err
	if x.Err() != nil {
		x.result.Reason = replyClientClosed.reason
	}
	if inflight.Refused(err) {
		a.refused()
		if x.out.ProtoMajor == 2 { // resetting the stream would leave the connection in use
			w.Header().Set("Connection", "close")
			replyApplicationDown.write(w, &x.out, x.result)
			return
		}
	}
	x.abortHandler()
}

// removeForwarding removes what only a service with an identity may claim, because the application
// trusts the address from which this process connects. A health check keeps its scheme, without which
// an application may redirect it to HTTPS.
func removeForwarding(header http.Header, isHealthCheck bool) {
	maps.DeleteFunc(header, func(name string, _ []string) bool {
		kept := isHealthCheck && name == "X-Forwarded-Proto"
		return !kept && forwardingField.MatchString(name)
	})
}

// describeCaller replaces the headers that only this process may set. CGI and WSGI servers treat
// underscores as hyphens.
func describeCaller(header http.Header, remote string, from mtls.Admission) {
	for name := range header {
		if !strings.HasPrefix(name, "Dona") {
			continue
		}
		normal := http.CanonicalHeaderKey(strings.ReplaceAll(name, "_", "-"))
		if normal == CallerHeader || normal == protocol.UnitHeader {
			delete(header, name)
		}
	}
	if from.Caller != "" {
		header[CallerHeader] = []string{from.Caller}
	}
	if from.Unit != "" {
		header[protocol.UnitHeader] = []string{protocol.EncodeUnit(from.Unit)}
	}
	// A proxy's value stays, so that an application that counts proxies sees no additional one.
	if ip, _, err := net.SplitHostPort(remote); err == nil && header["X-Forwarded-For"] == nil {
		header["X-Forwarded-For"] = []string{ip}
	}
}

// Reject responds to a request that an mTLS port has not admitted.
func Reject(w http.ResponseWriter, r *http.Request, temporary bool, why string, result *Result) {
	reply := ingressReply{http.StatusForbidden, codes.PermissionDenied, "not_admitted", why}
	if temporary {
		reply.status, reply.code = http.StatusServiceUnavailable, codes.Unavailable
	}
	reply.write(w, r, result)
}
