export default function Login() {
  return <main><input name="password" type="password" /></main>;
}
