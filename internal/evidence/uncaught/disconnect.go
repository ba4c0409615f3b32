package uncaught

import "slices"

// An error that a client causes by closing its connection does not count.
var (
	clientErrors = []string{"ClientDisconnect", "ClientDisconnected", "UnreadablePostError", "ClientAbortException", "EofException"}
	// socketErrors can also come from a server that the application calls.
	socketErrors = []string{"BrokenPipeError", "ConnectionResetError", "ConnectionAbortedError", "EPIPE", "ECONNRESET"}
	// clientLibraries are parts of the paths of code that calls a server.
	clientLibraries = []string{
		"/urllib/request.py", "/urllib3/", "/httpcore/", "/aiohttp/client", "/smtplib.py", "/redis/", "/pymysql/", "/pymongo/",
		"/net/http", "/net/smtp", "/redis_client/",
	}
)

// A disconnect is what a trace shows about a closed connection.
type disconnect struct {
	byClient, onSocket bool
	callsServer        bool
	inAbortHandler     bool // Node.js was closing a request
}

func (d *disconnect) noteType(name string) {
	d.byClient = d.byClient || slices.Contains(clientErrors, name)
	d.onSocket = d.onSocket || slices.Contains(socketErrors, name)
}

func (d *disconnect) noteFrame(f frame) {
	d.callsServer = d.callsServer || f.function == "getresponse" || containsAny(f.path, clientLibraries...)
	d.inAbortHandler = d.inAbortHandler || f.function == "abortIncoming"
}

// excuses reports whether a client has caused an error at a place.
func (d *disconnect) excuses(place frame) bool {
	wasAborted := d.inAbortHandler && place.owner != ofApplication
	onClientSocket := d.onSocket && !d.callsServer
	return d.byClient || wasAborted || onClientSocket
}

// namesAbortedRequest recognizes the errors of Express and its body parsers, also in a bundle.
func namesAbortedRequest(heading string) bool {
	return containsAny(heading, "BadRequestError: request aborted", "Error: Request aborted") && !containsAny(heading, "AxiosError")
}
