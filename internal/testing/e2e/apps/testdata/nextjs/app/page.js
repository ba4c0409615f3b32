export default function Home() {
  return <main>Welcome to the bakery.</main>;
}
