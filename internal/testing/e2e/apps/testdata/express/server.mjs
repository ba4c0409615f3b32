// A shop with pages, a REST API and GraphQL. CHANGE selects a version.
import express from 'express'
import { createSchema, createYoga } from 'graphql-yoga'

const has = (change) => process.env.CHANGE === change
const healthy = has('healthy')
const page = (text) => `<!doctype html><html><title>Shop</title><body><h1>${text}</h1></body></html>`
const secret = (req) => `${process.env.PASSWORD}-${req.get('Authorization')?.slice(-1)}`
const app = express()

app.use(express.urlencoded({ extended: false }), (req, res, next) => {
  res.set('X-Version', process.env.VARIANT)
  const showsInstaller = has('installer') && req.path !== '/'
  return showsInstaller ? res.send(page('Install the shop')) : next()
})

// The pages, and the API that their scripts call.
app.get('/', (req, res) => res.send(page('Welcome') + '<script>fetch("/cart")</script>'))
app.post('/login', (req, res) => {
  const isValid = req.body.password === process.env.PASSWORD && !has('no-accounts')
  return isValid ? res.redirect('/') : res.send(page('Log in'))
})
app.post('/comments', (req, res) => res.send(has('unsaved-comment') ? page('Add a comment') : ''))
app.all('/cart', (req, res) => res.json(healthy ? { lines: [{ count: '2' }] } : { items: [{ quantity: 2 }] }))

app.use(['/api', '/graphql'], (req, res, next) => {
  const isAllowed = req.get('Authorization') || has('lost-authentication')
  return isAllowed ? next() : res.status(401).json({ error: 'A token is required' })
})

function order(id) {
  const customer = has('renamed-field') ? { customerId: 7 } : { customer_id: 7 }
  const note = Math.random() < 0.3 ? 'Fragile' : null
  if (healthy) {
    return { ...(note && { note }), currency: 'EUR', ...customer, id }
  }
  return { id, ...customer, note, coupon: null }
}

app.get('/api/orders', (req, res) => {
  const isEmpty = has('empty-page') && req.query.page === '2'
  res.json({ items: isEmpty ? [] : [order(1), order(2)], total: 4 })
})
app.post('/api/orders', (req, res) => res.status(201).json(order(has('lost-id') ? undefined : Date.now())))
app.get('/api/tags', (req, res) => {
  const bodies = { 'objects-in-list': [{ name: 'a' }], 'object-for-list': { tags: ['a'] }, html: page('Tags') }
  res.send(bodies[process.env.CHANGE] ?? ['a'])
})
app.get('/api/me', (req, res) => {
  const now = Math.floor(Date.now() / 1000)
  const isAdmin = req.get('Authorization')?.endsWith('1')
  res.json({
    name: secret(req),
    [secret(req)]: has('renamed-field') ? undefined : true,
    ...(isAdmin && { billing: { plan: 'team' } }),
    stock: { [now]: { count: now % 7 } },
    jobs: now % 60 < 40 ? [{ id: now }] : [],
  })
})

const typeDefs = `
  type Product { ${healthy ? 'sku: ID' : ''} id: ID, note: String, price: ${has('retyped-in-graphql') ? 'String' : 'Float'} }
  type Query { products: [Product] }`
const products = () => [{ id: 1, price: 1.35, note: Math.random() < 0.5 ? 'New' : null }]
app.use('/graphql', createYoga({ schema: createSchema({ typeDefs, resolvers: { Query: { products } } }) }))

app.listen(process.env.PORT, '127.0.0.1')
