package api

import (
	"github.com/dodona-project/dodona/host/residency/residencyreport"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// These convert the parts of a residency report to the API's messages.

func messagesOf[T, M any](items []T, convert func(T) M) []M {
	messages := make([]M, len(items))
	for i, item := range items {
		messages[i] = convert(item)
	}
	return messages
}

func conclusionMessage(r *residencyreport.Report) *donav1.ResidencyConclusion {
	headline, tone := r.Headline()
	return &donav1.ResidencyConclusion{
		Verdict: string(r.Verdict), MayHaveLeft: r.MayHaveLeft, Complete: r.Complete, Headline: headline, Text: r.Conclusion, Tone: tone,
	}
}

func flowMessage(f residencyreport.Flow) *donav1.CallFlow {
	return &donav1.CallFlow{
		Service: f.Service, Caller: f.Caller, CallerRegion: f.CallerRegion, CallerSource: string(f.CallerSource), Boundary: f.Boundary,
		EndpointRegion: f.EndpointRegion, EndpointSource: string(f.EndpointSource), Result: string(f.Result), Status: f.Status,
		Count: f.Count, Failed: f.Failed, Open: f.Open,
	}
}

func gapMessage(g residencyreport.Gap) *donav1.ResidencyGap {
	return &donav1.ResidencyGap{
		Reason: string(g.Reason), Service: g.Service, Caller: g.Caller, CallerRegion: g.CallerRegion, Instance: g.Instance,
		Boundary: g.Boundary, Risk: string(g.Risk), Open: g.Open, Count: g.Count, LongestMs: g.LongestMS,
		FromMs: g.FromMS, ToMs: g.ToMS, Subject: g.Subject(), Effect: g.Effect(),
	}
}

func termMessage(t residencyreport.Term) *donav1.ResidencyTerm {
	return &donav1.ResidencyTerm{Name: t.Name, Label: t.Label, Meaning: t.Meaning, Tone: t.Tone, Unit: t.Unit}
}

func pictureMessage(p residencyreport.Picture) *donav1.FlowPicture {
	return &donav1.FlowPicture{Drawings: messagesOf(p.Drawings, drawingMessage), Legend: messagesOf(p.Legend, termMessage), Caption: p.Caption}
}

func drawingMessage(d residencyreport.Drawing) *donav1.FlowPicture_Drawing {
	return &donav1.FlowPicture_Drawing{Class: d.Class, Width: int32(d.Width), Height: int32(d.Height), Shapes: messagesOf(d.Shapes, shapeMessage)}
}

func shapeMessage(s residencyreport.Shape) *donav1.FlowPicture_Shape {
	return &donav1.FlowPicture_Shape{
		Class: s.Class, X: int32(s.X), Y: int32(s.Y), Width: int32(s.Width), Height: int32(s.Height), Radius: int32(s.Radius),
		Text: s.Text, Path: s.Path, Stroke: int32(s.Stroke),
	}
}
