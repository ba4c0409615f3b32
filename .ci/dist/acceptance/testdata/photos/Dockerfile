FROM python
WORKDIR /app
USER app
EXPOSE 8000
CMD ["gunicorn", "--threads", "8", "-b", "0.0.0.0:8000", "app:app"]
COPY build /app
