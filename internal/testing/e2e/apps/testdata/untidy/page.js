async function refresh() {
  const response = await fetch(`/stock.json?${Date.now()}`);
  const loaves = await response.json();
  const offer = (name) => `${name} bread: ${Math.round(Math.random() * 99)} left at ${new Date().toISOString()}.`;
  document.querySelector("main").textContent = loaves.map(offer).join("\n");
}

function connect() {
  new WebSocket(`ws://${location.host}/live`).onclose = () => setTimeout(connect, 500);
}

document.querySelector("dialog").showModal();
refresh();
setInterval(refresh, 300);
connect();
window.removedWidget.start();
