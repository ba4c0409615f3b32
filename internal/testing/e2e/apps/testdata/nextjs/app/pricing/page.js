export default function Pricing() {
  return <main>A loaf a week costs 12 a month.</main>;
}
