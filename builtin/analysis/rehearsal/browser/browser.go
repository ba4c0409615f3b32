// Package browser describes what a rehearsal requires of a web browser. Package chromium implements
// it, so that only the programs that open pages link the DevTools client.
//
// A browser has no network. It passes each request to the Handler of the current Visit.
package browser

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// PageTime limits the loading of one page.
const PageTime = 20 * time.Second

// A Browser opens one page at a time. An error of any method means that it is no longer usable.
type Browser interface {
	// NewTab returns a tab that shares no cookies or storage with another.
	NewTab() (Tab, error)
	Close()
}

// A Tab keeps its cookies and storage between visits. It is unusable after a Page with a Crash.
type Tab interface {
	// Open always returns a Page.
	Open(Visit) (*Page, error)
	Close()
}

// A Visit opens a URL, and waits until the page is idle.
type Visit struct {
	URL     string
	Handler Handler
	// MinText is the length of text below which the page gets more time to show its content.
	MinText int
	// TestBlank sets Page.Blank, which costs a screenshot.
	TestBlank bool
	// PictureWidth selects a screenshot, unless it is 0.
	PictureWidth int
	// ScrollTo has texts to find one after another. The screenshot shows the last.
	ScrollTo []string
	// Login is typed into the page, unless it is nil. The result is then the page that follows.
	Login *Login
}

// A Login has the values of a login form.
type Login struct{ User, Password string }

// A Kind is the purpose of a request.
type Kind string

// The kinds of request.
const (
	Document   Kind = "page"
	Frame      Kind = "frame"
	Script     Kind = "script"
	StyleSheet Kind = "style sheet"
	Image      Kind = "image"
	Font       Kind = "font"
	Data       Kind = "data"
)

// A Request is one that a page makes. Prefetches, beacons, media and streams never reach a Handler.
type Request struct {
	Kind   Kind
	Method string
	URL    *url.URL
	Header http.Header
	Body   []byte
	// AfterSubmit is set from the submission of the Login until the next page is shown.
	AfterSubmit bool
}

// A Response has a decoded body. A Status of 0 means that the server gave no response.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
}

// A Handler responds to a request, or withholds it by returning nil. It is called concurrently.
type Handler func(context.Context, *Request) *Response

// NoRules is the Problem of an empty style sheet, or of another file in its place.
const NoRules = "has no style rules"

// A Resource is a file or an API call of a page.
type Resource struct {
	Kind    Kind
	URL     *url.URL
	Status  int
	Problem string // such as "returns 404"; empty if the browser could use it
}

// An Alert is a visible element that may be an error message.
type Alert struct {
	Class string `json:"class"`
	Role  string `json:"role"`
	Text  string `json:"text"`
}

// A Page is what a Visit has shown. All its texts come from the page, and cannot be trusted.
type Page struct {
	URL        string   `json:"url"`
	Text       string   `json:"text"`      // visible
	Truncated  bool     `json:"truncated"` // Text is only its beginning
	Links      []string `json:"links"`     // in order and with repetitions, but without nofollow or an action
	Password   bool     `json:"password"`  // it has a login form
	Passwords  int      `json:"passwords"` // visible password fields, also of other forms
	Alerts     []Alert  `json:"alerts"`
	StyleRules int      `json:"styleRules"`
	Plain      bool     `json:"plain"`   // its body has the default margin and font
	Covered    bool     `json:"covered"` // a layer without content lies over all links and buttons
	// BlockedCode counts the inline scripts and styles that a Content-Security-Policy has blocked.
	BlockedCode  int  `json:"blockedCode"`
	Controls     int  `json:"controls"`     // visible links, buttons and fields
	NoFollow     bool `json:"noFollow"`     // a crawler must not follow Links
	TextInWindow bool `json:"textInWindow"` // and no animation may still reveal it
	Blank        bool `json:"-"`            // the window has a single color

	Events `json:"-"`
}

// Events are what happened while a page was loading.
type Events struct {
	Resources []Resource
	Withheld  []Resource
	Streams   bool // it tried to open a WebSocket or an event stream

	// Exceptions and LoggedErrors came before any withheld request failed, so that did not cause them.
	Exceptions       []string
	LoggedErrors     int
	ConsoleErrors    []string // the distinct texts of LoggedErrors
	CaughtExceptions []string // the Error objects among LoggedErrors
	LateExceptions   []string

	Crash      string // why the page could not be read, such as "stops responding"
	Unfinished bool   // it was still loading after PageTime
	Submitted  bool   // the page had a form for the Login
	FormText   string // of the page with that form
	Took       time.Duration
	Waited     time.Duration // the part of Took in which the page was only given time for more text
	Picture    []byte        // JPEG
}
