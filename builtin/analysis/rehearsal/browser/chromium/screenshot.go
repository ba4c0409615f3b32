package chromium

import (
	"bytes"
	"context"
	"encoding/json"
	"image"
	"image/png"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/page"
)

// scrollScript finds texts one after another, as the browser's search does. It leaves the last one
// selected, brings it into the window, and returns the window's position in the document.
const scrollScript = `(async (texts) => {
  let found;
  getSelection().removeAllRanges();
  for (const text of texts) {
    // The search does not cross the cells of a table, so try fewer words too.
    const words = text.split(" ");
    for (let n = words.length; n > 0; n >>= 1) {
      if (window.find(words.slice(0, n).join(" ")) && getSelection().rangeCount > 0) {
        found = getSelection().getRangeAt(0).cloneRange();
        break;
      }
    }
  }
  if (found) {
    found.startContainer.parentElement?.scrollIntoView({ block: "center", behavior: "instant" });
    // The element may be higher than the window.
    scrollBy({ top: found.getBoundingClientRect().top - innerHeight / 2, behavior: "instant" });
    await __dodona.idle();
  }
  return { x: scrollX, y: scrollY };
})`

// screenshot shows the last of the texts that it finds one after another, or else the place where
// the page has opened. It returns nil if it fails.
func (t *tab) screenshot(width int, texts ...string) []byte {
	ctx, cancel := context.WithTimeout(t.ctx, 2*readTime)
	defer cancel()
	var corner struct{ X, Y float64 }
	argument, _ := json.Marshal(append([]string{}, texts...))           // strings are always valid
	_ = t.evaluate(ctx, scrollScript+"("+string(argument)+")", &corner) // the top is better than no picture
	reply, _ := cdp.Call(ctx, t.target, page.CaptureScreenshot, page.CaptureScreenshotParams{
		Format: page.CaptureScreenshotFormatJpeg, Quality: new(int64(50)),
		Clip: &page.Viewport{X: corner.X, Y: corner.Y, Width: windowWidth, Height: windowHeight, Scale: float64(width) / windowWidth},
	})
	return reply.Data
}

// isBlank reports whether the window has a single color. It is false if the screenshot fails.
func (t *tab) isBlank(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, readTime)
	defer cancel()
	params := page.CaptureScreenshotParams{Format: page.CaptureScreenshotFormatPng, OptimizeForSpeed: new(true)}
	reply, err := cdp.Call(ctx, t.target, page.CaptureScreenshot, params)
	if err != nil {
		return false
	}
	picture, err := png.Decode(bytes.NewReader(reply.Data))
	pixels, isKnown := picture.(image.RGBA64Image)
	if err != nil || !isKnown {
		return false
	}
	const scrollbar = 20
	first, size := pixels.RGBA64At(0, 0), pixels.Bounds().Size()
	for y := range size.Y - scrollbar {
		for x := range size.X - scrollbar {
			if pixels.RGBA64At(x, y) != first {
				return false
			}
		}
	}
	return true
}
