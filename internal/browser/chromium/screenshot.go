package chromium

import (
	"bytes"
	"context"
	"image"
	"image/png"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/page"
)

// screenshot returns nil if it fails.
func (t *tab) screenshot(width int) []byte {
	ctx, cancel := context.WithTimeout(t.ctx, 2*readTime)
	defer cancel()
	reply, _ := cdp.Call(ctx, t.target, page.CaptureScreenshot, page.CaptureScreenshotParams{
		Format: page.CaptureScreenshotFormatJpeg, Quality: new(int64(50)),
		Clip: &page.Viewport{Width: windowWidth, Height: windowHeight, Scale: float64(width) / windowWidth},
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
