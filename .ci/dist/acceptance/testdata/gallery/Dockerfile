FROM node
WORKDIR /app
COPY build /app
USER 1000:1000
ENV HOSTNAME=0.0.0.0
EXPOSE 3000
CMD ["node", "server.js"]
