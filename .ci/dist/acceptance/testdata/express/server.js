const path = require('node:path');
const express = require('express');

const app = express();
app.use(express.static('public'));
app.get('/up', (_, res) => res.send('ok'));
app.get('/', (_, res) => res.send('<link rel="stylesheet" href="/style.css"><h1>Blog</h1>'));
app.get('/settings', (_, res) => res.type('text').send(`${path.basename(__dirname)} ${process.env.MAIL_KEY}`));
app.get('/events', (_, res) => res.type('text/event-stream').write('data: open\n\n'));
app.listen(process.env.PORT);
